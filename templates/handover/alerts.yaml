# Prometheus rules for the metrics of "rescue-kit inspect --output prometheus".
# Written {date} by rescue-kit {tool} for the cluster of {node}. They fit all nodes that have these metrics.
#
# Each certificate has at most one alert at a time. CAs alert earliest, because all other certificates depend on them and their
# renewal takes longest. Certificates with a lifetime below ten months alert in the last tenth and the last fiftieth of it: so
# those that are renewed automatically, such as the kubelet's, never alert. There are no alerts for certificates that the
# profile does not list; their id is a path.
#
#   promtool check rules alerts.yaml
#   promtool test rules alerts-test.yaml
groups:
  - name: rescue-kit
    rules:
      - record: rescue_kit:certificate_left:seconds
        expr: rescue_kit_certificate_not_after_seconds{id!~"(?s)/.*"} - time()
      - record: rescue_kit:certificate_life:seconds
        expr: rescue_kit_certificate_not_after_seconds{id!~"(?s)/.*"} - rescue_kit_certificate_not_before_seconds
{rules}      - alert: RescueKitMetricsOld
        expr: time() - rescue_kit_inspect_timestamp_seconds > 86400
        labels:
          severity: warning
        annotations:
          summary: 'the certificates of {{ $labels.instance }} were last looked at {{ $value | humanizeDuration }} ago'
          description: 'systemctl status rescue-kit-metrics.timer rescue-kit-metrics.service'
      - alert: RescueKitMetricsAbsent
        expr: absent(rescue_kit_inspect_timestamp_seconds)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'no node gives metrics of its certificates'
          description: 'is node_exporter started with --collector.textfile.directory={textfiles}?'
