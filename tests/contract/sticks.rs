//! Sticks that somebody else has prepared. Each is the image of a disk, mounted in a namespace of its own.

use crate::harness::{BINARY, Node, Ran, other};

/// Mounts a new file system at `$stick`, whose name is hard to read in the table of mounts, and defines some functions.
const PREPARE: &str = r#"
export HOME=$PWD/home RESCUE_KIT_ROOT=$PWD/root RESCUE_KIT_DESPITE_LIBRARIES=yes
binary=$0 odd=$(printf 'my\n\377stick') stick=$PWD/stick pki=$PWD/root/etc/kubernetes/pki
mkdir home "$odd"; ln -s "$odd" stick
truncate --size 128M image; chown 1000 image; "mkfs.$1" -q image >/dev/null; mount -o loop image "$odd"
rk() { "$binary" "$@"; }
carry_backup() { mkdir -p ~/copy; rk "$@" backup create --to ~/copy; mv ~/copy/* "$stick"; }
# rescue-kit reads the key of its audit after it has planned, and a full pipe waits for that.
after_plan() {
    change=$1; shift; ssh-keygen -q -t ed25519 -N '' -f key
    { yes '' | head -c 70000; eval "$change"; cat key; } | rk "$@" --yes --sign-key /dev/fd/3 3<&0
}
refused() {
    why=$1 status=0; shift
    rk "$@" >~/said 2>&1 || status=$?
    [ $status = 5 ] && tr -s ' \n' ' ' <~/said | grep -q "$why" || { echo "$*: exit $status"; cat ~/said; exit 1; }
}
"#;

fn with_stick(kind: &str, script: &str) -> Ran {
    let node = Node::real("p256", "fresh");
    let words = [
        "--mount",
        "sh",
        "-euc",
        &format!("{PREPARE}{script}"),
        BINARY,
        kind,
    ];
    other("unshare", &words, node.root.parent().unwrap()).exits(0)
}

#[test]
fn new_keys_are_not_written_to_a_stick_however_it_is_named() {
    let script = r#"cd stick
        for out in new ./new new/er "$stick/new"; do
            for what in ca sa; do refused 'is on a removable disk' $what rotate begin --out "$out" --yes; done
        done
        refused 'is on a removable disk' handover --out new
        [ ! -e new ]"#;
    for kind in ["ext4", "btrfs"] {
        with_stick(kind, script);
    }
}

#[test]
fn an_image_whose_file_cannot_be_seen_counts_as_a_stick() {
    let script = r"umount stick; mkdir -p his/in; mv image his/in; mount -o loop his/in/image stick
        mount -t tmpfs none his; touch his/in
        refused removable ca rotate begin --out stick/new --yes";
    with_stick("ext4", script);
}

#[test]
fn no_link_on_a_stick_is_followed() {
    let script = r#"ln -s "$pki" stick/folder; ln -s "$pki/ca.key" stick/file
        for words in 'inspect --from stick/folder' 'ca export --out stick/folder/new' 'plan --out stick/folder/plan' \
            'ca rotate trust --from stick/folder --yes' 'backup restore --plain-copy stick/folder --yes' 'plan --answers stick/file' \
            'kit build --out stick/kit --binary stick/file' 'backup create --to stick --encrypt-to stick/file' \
            'plan --from stick/file' 'run --all --yes --sign-key stick/file'; do
            refused 'through a link on a disk that others' $words
        done"#;
    for kind in ["ext4", "btrfs"] {
        with_stick(kind, script);
    }
}

#[test]
fn the_hint_for_a_directory_on_a_stick_replaces_no_file_of_the_operator() {
    let script = r#"rk ca rotate begin --out new --yes; cp -r new stick; mkdir stick/new/.ssh; touch stick/new/.git stick/new/HEAD
        refused 'is on a removable disk' ca rotate trust --from stick/new --yes
        eval "$(tr -s ' \n\\' ' ' <~/said | grep -o 'find .* --')"
        [ ! -e ~/.ssh ]; [ "$(ls -A ~/tmp.*)" = "$(ls new)" ]
        rk ca rotate trust --from ~/tmp.* --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_backup_on_a_stick_undoes_a_rotation_only_with_its_digest() {
    for what in ["ca", "sa"] {
        let script = format!(
            r#"carry_backup; old=$(echo stick/backup-*)
            rk {what} rotate begin --out new --yes
            for phase in trust sign drop; do rk {what} rotate $phase --from new --yes
                refused 'would undo the rotation' backup restore $old --yes
            done
            cp $old root/var/lib/rescue-kit
            refused 'would undo the rotation' backup restore "$PWD"/root/var/lib/rescue-kit/backup-* --yes
            cp $old ~/newest.tar.gz; rm "$pki/ca.crt" "$pki/sa.pub"
            refused 'would undo the rotation' backup restore ~/newest.tar.gz --yes
            rk backup restore $old --yes --sha256 "$(sha256sum <$old | cut -c -64)""#
        );
        with_stick("ext4", &script);
    }
}

#[test]
fn a_copy_of_what_was_on_a_stick_cannot_look_different_to_the_operator() {
    let script = r"rk ca rotate begin --out new --yes; mv new/ca.crt new/.hidden; ln -s /proc/self/cwd/new/.hidden new/ca.crt
        refused 'link into /proc' ca rotate trust --from new --yes
        refused 'link into /proc' ca bundle new/ca.crt
        printf 'all = true # \302\2332K\n' >answers
        refused 'could hide other lines' plan --answers answers
        printf 'all = true # \342\200\213\n' >answers
        refused 'could hide other lines' plan --answers answers
        cp -a root backup.tar
        refused 'is a directory, not a backup' backup restore backup.tar --yes";
    with_stick("ext4", script);
}

#[test]
fn no_signing_key_and_no_ca_for_a_bundle_is_taken_from_a_stick() {
    let script = r#"ssh-keygen -q -t ed25519 -N '' -f key; cp key "$pki/ca.crt" stick
        refused 'is on a removable disk' ca bundle stick/ca.crt
        openssl pkcs8 -topk8 -v2 aes-256-cbc -in "$pki/ca.key" -passout pass:secret -out stick/ca.key
        for key in stick/ca.key -; do
            refused 'ca.crt is on a removable disk' csr sign stick --without-digest --profile kubeadm --ca-cert stick/ca.crt --ca-key $key </dev/null
        done
        refused 'others may know this secret' run --all --yes --sign-key stick/key
        cat key | rk run --all --yes --sign-key /dev/fd/3 3<&0
        rk audit verify root/var/lib/rescue-kit/runs/*/audit.tar.gz --signer key.pub"#;
    with_stick("ext4", script);
}

#[test]
fn no_kubeconfig_is_written_to_a_stick() {
    let script = "for command in 'user --client-name jane' break-glass; do
            refused 'is on a removable disk' kubeconfig $command --out stick/config --yes
        done";
    with_stick("ext4", script);
}

#[test]
fn a_passphrase_from_a_pipe_also_encrypts_the_second_copy() {
    let script = r#"piped() { echo strong | rk "$@" --passphrase-file /dev/fd/3 3<&0; }
        refused 'was not open' backup create --to stick --encrypt-to passphrase --passphrase-file /dev/fd/3 3<&-
        piped backup create --to . --encrypt-to passphrase; rm "$pki/sa.pub"
        piped backup restore backup-* --sha256 "$(cat backup-* | sha256sum | cut -c -64)" --backup-to stick --encrypt-to passphrase --yes
        piped backup verify stick/backup-*
        sed -i '2s/ [0-9]*$/ 21/' stick/backup-*; piped backup verify stick/backup-* 2>&1 | tr -s ' \n' ' ' | grep 'more than 1 GiB'"#;
    with_stick("ext4", script);
}

#[test]
fn a_plain_copy_has_no_key_of_a_damaged_ca_and_no_kubeconfig_of_root() {
    let script = r#"cp "$pki/ca.key" "$pki/sa.key"; : >"$pki/ca.crt"; mkdir -p root/root/.kube; echo token >root/root/.kube/config
        key=$(base64 -w0 "$pki/ca.key"); echo "note: $key" | cat "$pki/apiserver.key" - >"$pki/hides.pem"
        sed "s|client-key-data:.*|client-key-data: $key|" "$pki/../admin.conf" >"$pki/hides.conf"
        carry_backup; tar -tf stick/backup-* >names
        grep -q apiserver.key names; grep -q /admin.conf names; ! grep -E '[cs]a.key|[.]kube|hides' names"#;
    with_stick("ext4", script);
}

#[test]
fn no_answers_file_names_the_readers_and_no_signer_hides_behind_another() {
    let script = r#"for key in encrypt-to kubeconfig allow-subject; do
            echo "$key = 'chosen'" >answers; rk run --answers answers 2>&1 | grep -q consent
        done
        ssh-keygen -q -t ed25519 -N '' -f shown; openssl genpkey -algorithm ed25519 -out hidden
        { echo "jane $(cat shown.pub)"; openssl pkey -in hidden -pubout; } >signer
        rk run --all --yes --sign-key hidden
        ! rk audit verify root/var/lib/rescue-kit/runs/*/audit.tar.gz --signer signer"#;
    with_stick("ext4", script);
}

#[test]
fn neither_a_renewal_nor_a_backup_of_a_wrong_clock_turns_a_rotation_around() {
    let script = r#"cp -a root other; later=$(date -u -d tomorrow +%FT%TZ)
        rk --root other --now "$later" ca renew ca --yes; rk --root other ca export --out stick/renewed
        carry_backup --now "$later"
        rk ca rotate begin --out new --yes; rk ca rotate trust --from new --yes
        refused 'is being replaced' run --ca-from stick/renewed --now "$later" --yes
        cp -a root renewed; rk --root renewed --now "$later" ca renew etcd-ca --yes
        refused 'still signs with the older' --root renewed --now "$later" ca rotate drop etcd-ca --yes
        rk ca rotate sign --from new --yes
        refused 'would undo the rotation' backup restore stick/backup-* --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_rotation_drops_no_new_key_and_takes_no_ca_that_was_added_later() {
    let script = r"for what in ca sa; do rk $what rotate begin --out new --yes; done
        export RESCUE_KIT_NOW=$(date -u -d tomorrow +%FT%TZ); rk ca renew ca etcd-ca front-proxy-ca --yes
        for what in ca sa; do
            rk $what rotate trust --from new --yes
            rk ca renew ca etcd-ca front-proxy-ca --yes
            refused 'RK0106 .* still signs with the' $what rotate drop --yes
        done
        cp -a root ended; for phase in 'sign --from new' drop; do rk --root ended ca rotate $phase --yes; done
        cmp new/ca.crt ended/etc/kubernetes/pki/ca.crt
        cat new/etcd-ca.crt >>new/ca.crt
        for phase in trust sign; do refused 'is not the CA of the certificate before it' ca rotate $phase --from new --yes; done";
    with_stick("ext4", script);
}

#[test]
fn no_spelling_of_a_path_hides_a_stick_or_a_link_out_of_a_tree() {
    let script = r#"refused 'is on a removable disk' --root /. --profile kubeadm --state-dir "${stick#/}/state" runs list
        refused 'cannot read' --state-dir "$PWD/none/../stick/state" backup create
        refused 'is not a regular file' --profile /sys/class/net/lo/address plan
        mkdir stick/d; ln -s "$stick/d/../../root/etc/kubernetes/pki/ca.crt" over
        refused 'and out of it again' ca bundle over
        ln -sf "$PWD/home/../root/etc/kubernetes/pki/ca.crt" over; refused 'and out of it again' ca bundle over
        cp -a root other; ln -s "$PWD/other" root/link
        refused 'is a link' backup restore --plain-copy root/link/ --yes
        refused 'link' --state-dir "$PWD/root/link" backup create; [ ! -e other/backups ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_rotated_key_is_closed_and_stays_replaced_if_the_node_loses_its_files() {
    let script = r#"chmod 644 "$pki/sa.key"; carry_backup; rk sa rotate begin --out new --yes
        for phase in trust sign drop; do rk sa rotate $phase --from new --yes; done
        [ "$(stat -c %a "$pki/sa.key")" = 600 ]; rm -r root/etc/kubernetes
        refused 'would undo the rotation' --profile kubeadm-worker backup restore stick/backup-* --yes"#;
    with_stick("ext4", script);
}

#[test]
fn no_plain_copy_is_written_where_every_user_can_read_it() {
    let script = r#"mkdir fat; truncate --size 16M fat.img; chown 1000 fat.img; mkfs.exfat fat.img; disk=$(losetup --find --show fat.img)
        trap 'umount fat; losetup --detach "$disk"' EXIT
        mount.exfat-fuse -o umask=022,uid=1000 "$disk" fat
        refused 'encrypt it' run --all --yes --backup-to fat; refused 'encrypt it' backup create --to stick
        [ -z "$(ls -A fat)" ]; [ "$(ls -A stick)" = lost+found ]
        echo strong | rk run --all --yes --backup-to fat --encrypt-to passphrase --passphrase-file -
        rk ca export --out fat/public
        chown 0 fat.img
        for words in 'run --all --backup-to fat' 'ca rotate begin --out fat/new' 'kubeconfig user --client-name jane --out fat/config' "run --state-dir $PWD/fat/state"; do
            refused 'such as FAT' $words --yes
        done"#;
    with_stick("ext4", script);
}

#[test]
fn the_same_key_in_other_bytes_is_no_rotation() {
    let script = r#"carry_backup; echo >>"$pki/sa.key"; rk backup restore stick/backup-* --yes"#;
    with_stick("ext4", script);
}

#[test]
fn the_plan_of_a_rotation_shows_the_fingerprint_of_the_new_ca() {
    let script = r#"rk ca rotate begin --out new --yes; rk ca rotate trust --from new --check >shown
        grep "$(openssl x509 -in new/ca.crt -outform der | sha256sum | cut -c -64)" shown"#;
    with_stick("ext4", script);
}

#[test]
fn a_stick_is_not_trusted_where_the_kernel_does_not_show_its_disks() {
    for (kind, hidden) in [("ext4", "/sys"), ("btrfs", "/proc")] {
        let script = format!(
            r#"ln -s "$pki" stick/link; mount -t tmpfs none {hidden}
            refused 'until /dev, /proc and /sys are mounted' ca rotate begin --out stick/new --yes
            refused 'through a link' ca export --out stick/link/new"#
        );
        with_stick(kind, &script);
    }
}

#[test]
fn a_link_on_a_nodes_disk_does_not_choose_the_ca_that_signs() {
    let script = r#"rk csr generate --all --out requests; mkdir -p disk/etc; ln -s "$pki" disk/etc/pki
        refused 'leads out of' csr sign requests --profile kubeadm --ca-cert disk/etc/pki/ca.crt --ca-key disk/etc/pki/ca.key"#;
    with_stick("ext4", script);
}

#[test]
fn a_rotated_key_is_closed_to_a_group_of_users() {
    let script = r#"chmod 640 "$pki/sa.key"; chgrp 1000 "$pki/sa.key"; rk sa rotate begin --out new --yes
        for phase in trust sign; do rk sa rotate $phase --from new --yes; done
        [ "$(stat -c %a "$pki/sa.key")" = 600 ]"#;
    with_stick("ext4", script);
}

#[test]
fn the_last_line_about_a_changed_kit_is_the_verdict() {
    let script = r#"rk kit build --out kit; echo >>kit/README.txt; touch "kit/a$(printf ' \315\217 \315\217')intact"
        rk kit verify kit >said || true; tail -n 1 said | grep NOT; [ "$(grep -c "$(printf '\315\217')" said)" = 0 ]
        yes '' | head -c 300000 >>kit/SHA256SUMS; refused 'larger than' kit verify kit"#;
    with_stick("ext4", script);
}

#[test]
fn the_certificate_of_a_new_ca_has_no_key_for_the_workers() {
    let script = "rk ca rotate begin --out new --yes; cat new/ca.key >>new/ca.crt
        refused 'has a private key' ca rotate trust --from new --yes";
    with_stick("ext4", script);
}

#[test]
fn runs_that_a_stick_made_fail_cost_no_undo_data() {
    let script = r#"rk run --all --yes; run=$(ls root/var/lib/rescue-kit/runs); mount -o remount,ro "$odd"
        refused 'ead-only' run --all --yes --backup-to stick --encrypt-to "$(age-keygen | age-keygen -y)"
        rk runs prune --keep 1 --yes; rk rollback "$run" --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_name_that_only_looks_like_that_of_a_later_backup_is_refused() {
    let script = "carry_backup
        for mark in t \u{422}; do
            mv stick/backup-* stick/backup-20991225${mark}101010Z-0000.tar.gz
            refused 'has the name of another backup' backup restore stick/backup-* --yes
        done
        mv stick/backup-* stick/newest; refused 'has the name of another backup' backup restore stick/newest --yes
        cp stick/newest mine; rk backup restore mine --yes";
    with_stick("ext4", script);
}

#[test]
fn a_new_key_does_not_go_to_who_exchanged_the_file_after_the_plan() {
    let script = r#"rk sa rotate begin --out new --yes; rk sa rotate trust --from new --yes
        after_plan 'chown 998 "$pki/sa.key"' sa rotate sign --from new
        [ "$(stat -c %u "$pki/sa.key")" = 0 ]; rm key*
        after_plan 'chmod 644 "$pki/apiserver.key"' run --all; [ "$(stat -c %a "$pki/apiserver.key")" = 600 ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_user_whom_root_locks_out_after_the_plan_does_not_get_the_new_key() {
    // User 1500 may read (`acl(5)`).
    let script = r#"conf=$pki/../admin.conf acl=0200000001000600ffffffff02000400dc05000004000000ffffffff10000400ffffffff20000000ffffffff
        renew() { after_plan "$1" run --all --only admin.conf; rm key*; }
        chown 1500:1500 "$conf"; renew 'chown 0:0 "$conf"'; [ "$(stat -c %u:%g "$conf")" = 0:0 ]
        chgrp 1500 "$conf"; chmod 640 "$conf"; renew 'chgrp 0 "$conf"'; [ "$(stat -c %u:%g "$conf")" = 0:0 ]
        python3 -c "import os; os.setxattr('$conf', 'system.posix_acl_access', bytes.fromhex('$acl'))"
        renew 'chmod go= "$conf"'; [ "$(stat -c %a "$conf")" = 600 ]
        # Who still may read keeps that right.
        chmod 644 "$conf"; renew 'chmod o= "$conf"'
        python3 -c "import os; assert os.getxattr('$conf', 'system.posix_acl_access').hex() == '$acl'"
        renew "python3 -c \"import os; os.removexattr('$conf', 'system.posix_acl_access')\""
        python3 -c "import os; assert not os.listxattr('$conf')""#;
    with_stick("ext4", script);
}

#[test]
fn no_kubeconfig_is_printed_into_the_fifo_or_pipe_of_another_user() {
    let script = r"mkfifo -m 600 his; chown 1500 his; exec 4<>his
        status=0; rk kubeconfig user --client-name jane >his 2>said || status=$?; [ $status = 5 ]
        # His own pipe, as with `sudo rescue-kit ... | cat`.
        SUDO_UID=1500 rk kubeconfig user --client-name jane >his; timeout 10 grep -q client-key-data <&4";
    with_stick("ext4", script);
}

#[test]
fn an_open_file_that_a_user_can_change_is_no_key_to_sign_with() {
    let script = r"ssh-keygen -q -t ed25519 -N '' -f key; chown 1500 key
        refused 'another user can change' run --all --yes --sign-key /dev/fd/3 3<key
        (export SUDO_UID=1500; rk run --all --yes --sign-key - <key)
        chown 0 key; chmod 622 key; refused 'another user can change' run --all --yes --sign-key /dev/fd/3 3<key
        chmod 600 key; rk run --all --yes --sign-key /dev/fd/3 3<key";
    with_stick("ext4", script);
}

#[test]
fn a_run_and_its_rollback_need_no_thread() {
    let script = r#"cp "$pki/apiserver.crt" before
        alone() { strace -f -o trace -e trace=clone,clone3 -e inject=clone,clone3:error=EAGAIN "$binary" "$@"; grep -q INJECTED trace; }
        alone run --all --yes --output json >said; grep -q "$(sha256sum <"$binary" | cut -c -64)" said; cmp -s before "$pki/apiserver.crt" && exit 1
        alone rollback --yes; cmp before "$pki/apiserver.crt""#;
    with_stick("ext4", script);
}

#[test]
fn no_device_in_the_state_of_a_copied_tree_is_opened() {
    let script = r#"digests=root/var/lib/rescue-kit/digests; mkdir -p $digests/.newest-plan.new; mknod $digests/newest-plan c 1 5
        strace -f -y -o trace -e trace=openat "$binary" plan --all --out plan.json >said || [ $? = 3 ]
        grep -q '\.newest-plan\.new' trace; [ -z "$(grep 'O_RDWR.*/newest-plan' trace)" ]"#;
    with_stick("ext4", script);
}

#[test]
fn the_name_of_a_run_becomes_no_flag() {
    let script = r#"rk run --all --yes; cd root/var/lib/rescue-kit/runs; mv ./* ./-yvvvvvvvv
        rk runs list >~/said; [ -z "$(grep yvvv ~/said)" ]"#;
    with_stick("ext4", script);
}

#[test]
fn certificates_that_were_signed_before_a_write_failed_are_shown() {
    let script = r#"rk csr generate --all --only apiserver,scheduler.conf --out requests; mkdir requests/.scheduler.conf.crt.new
        status=0; rk csr sign requests --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" 2>said || status=$?
        [ $status = 7 ]; [ -e requests/apiserver.crt ]; grep -q kubernetes.default.svc said"#;
    with_stick("ext4", script);
}

#[test]
fn no_folder_hides_what_was_signed_in_the_others_or_keeps_it_from_being_signed() {
    let script = r#"mkdir all; rk csr generate --all --only apiserver --out all/z
        for name in a b c d e f; do cp -r all/z all/$name; mkdir all/$name/.apiserver.crt.new; done
        set -- csr sign all --many --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        status=0; rk "$@" 2>said || status=$?
        [ $status = 7 ]; [ -e all/z/apiserver.crt ]; grep -q '^z/apiserver  *signed until' said; grep -q '^a/apiserver  *signed, but' said
        mkdir some; cp -r all/a some/cp1; rk csr sign some --node cp1,absent --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" 2>said || [ $? = 7 ]; grep -q '^critical .* absent/manifest.json' said
        rmdir all/*/.apiserver.crt.new; rm all/b/apiserver.csr
        refused 'a/apiserver signed until .* kubernetes.default.svc' "$@" --output json
        # Without these capabilities, root cannot open a folder of mode 0.
        rm -r all/b all/z/apiserver.crt; chmod 0 all/c
        setpriv --bounding-set -dac_override,-dac_read_search "$binary" "$@" --check >said 2>&1 || [ $? = 5 ]
        grep -q '^z/apiserver  *would be signed' said; grep -q 'c/manifest.json cannot be read' said"#;
    with_stick("ext4", script);
}

/// The signature says that the backup is genuine, not that the tree is that node's.
#[test]
fn a_copied_tree_gets_no_keys_from_a_signed_backup_of_another_node() {
    let script = r#"for name in identity second; do ssh-keygen -q -t ed25519 -N '' -f $name; done; echo "second $(cat second.pub)" >signers
        rk --state-dir "$PWD/own" backup create --to stick --encrypt-to identity.pub; ssh-keygen -q -Y sign -n rescue-kit-backup -f second stick/*.age
        rm "$pki/ca.key"; set -- backup restore stick/*.age --identity identity --allowed-signers signers --yes
        refused 'only the copied files say' --state-dir "$PWD/other" "$@"; [ ! -e "$pki/ca.key" ]
        rk --state-dir "$PWD/own" "$@"; [ -e "$pki/ca.key" ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_forged_root_in_a_copied_tree_is_neither_renewed_nor_repeated() {
    let script = r#"openssl x509 -in "$pki/ca.crt" -noout -pubkey >public; openssl ecparam -name prime256v1 -genkey -out other
        printf 'basicConstraints=critical,CA:true\nkeyUsage=keyCertSign\nnameConstraints=excluded;DNS:cp2\n' >extensions
        openssl x509 -new -force_pubkey public -key other -subj /CN=kubernetes -days 5 -extfile extensions -out "$pki/ca.crt"
        refused 'no valid signature of its own key' ca renew ca --yes
        refused 'no valid signature of its own key' ca rotate begin --out new --yes"#;
    with_stick("ext4", script);
}

#[test]
fn the_runbook_locks_out_an_owner_who_has_the_file_open() {
    let script = r#"file=$pki/../scheduler.conf; cp "$file" before; chown 1500 "$file"; chmod 666 "$file"; exec 4>>"$file"
        rk explain RK0303 | sed -n '/^Mend/,$s/^  \$ //p' | sed "s,FILE,$file," | sh -e
        echo 'client-key: /etc/shadow' >&4; cmp before "$file"; [ "$(stat -c %u:%a "$file")" = 0:644 ]"#;
    with_stick("ext4", script);
}

#[test]
fn the_runbook_locks_out_a_writer_who_has_the_file_open_and_keeps_its_link() {
    let script = r#"file=root/var/lib/kubelet/pki/kubelet-client-current.pem; ln -sf "$(basename "$(readlink $file)")" $file
        cp "$file" before; chmod 622 "$file"; exec 4>>"$file"
        rk explain RK0302 | sed -n '/^Mend/,$s/^  \$ //p' | sed "s,FILE,$file," | sh -e
        echo added >&4; cmp before "$file"; [ -L "$file" ]; [ "$(stat -L -c %a "$file")" = 600 ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_file_that_gets_its_first_key_is_closed_to_others() {
    let script = r#"echo Welcome >"$pki/apiserver.key"; chmod 644 "$pki/apiserver.key"; rk run --yes
        grep -q PRIVATE "$pki/apiserver.key"; [ "$(stat -c %a "$pki/apiserver.key")" = 600 ]"#;
    with_stick("ext4", script);
}

#[test]
fn the_operators_key_signs_no_earlier_run_of_a_copied_tree() {
    let script = r"ssh-keygen -q -t ed25519 -N '' -f key; rk run --all --yes --sign-key key
        for command in 'audit pack' 'rollback --yes' 'kubeconfig break-glass --revoke 20260101T000000Z-000000 --yes'; do
            refused 'would sign what the copied files' $command --sign-key key
        done
        rk rollback --yes; RESCUE_KIT_FAIL=act:c03:forward=abort rk run --all --yes || true
        refused 'would sign what the copied files' resume --yes --sign-key key; rk resume --yes
        export RESCUE_KIT_STATE_DIR=$PWD/state; rk run --all --yes; rk audit pack --sign-key key; rk rollback --yes --sign-key key";
    with_stick("ext4", script);
}

#[test]
fn a_copied_tree_does_not_say_that_a_plan_was_applied() {
    let script = r#"rk plan --all --out plan >said || [ $? = 3 ]; set -- apply plan --sha256 "$(sha256sum <plan | cut -c 1-64)" --yes
        cp -a root his; rk --root his "$@"; mkdir -p root/var/lib/rescue-kit; cp -a his/var/lib/rescue-kit/runs root/var/lib/rescue-kit
        cp "$pki/../admin.conf" before; rk "$@"; ! cmp -s before "$pki/../admin.conf""#;
    with_stick("ext4", script);
}

#[test]
fn the_operators_key_signs_no_records_on_a_stick() {
    let script = r"ssh-keygen -q -t ed25519 -N '' -f key; cp -a root stick; mkdir disk; mount --bind stick disk; set -- --root disk/root run --all --yes
        refused 'could be exchanged' $@ --sign-key key; rk $@ --sign-key key --state-dir $PWD/state
        mkdir -p stick/state root/var/lib/rescue-kit; mount --bind stick/state root/var/lib/rescue-kit
        refused 'could be exchanged' run --all --yes --sign-key key
        rk $@; rk --root disk/root audit pack 2>&1 | grep -q '^warning: the audit repeats'";
    with_stick("ext4", script);
}

/// `backup list` prints such a path, and the plain backup of this machine has the keys of its CAs.
#[test]
fn no_link_of_a_copied_tree_leads_a_named_path_out_of_it() {
    let script = r#"mkdir own; rk backup create --to own; name=$(basename own/*); ln -s "$PWD/own" root/absolute; ln -s ../own root/relative
        ln -s relative root/second; ln -s /nowhere root/dangling; ln -s root current; ln -s etc root/inner
        for link in root/absolute root/relative root/second current/absolute root/inner/../absolute; do
            refused 'leads out of the copied files' backup restore "$link/$name" --yes
        done
        refused 'leads out of the copied files' plan --out root/dangling; refused 'leads out of the copied' ca export --out root/absolute/new
        refused 'leads out of the copied files' backup create --to root/absolute/
        rk ca export --out root/inner/new; rk backup restore "root/../own/$name" --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_directory_that_is_too_deep_for_realpath_hides_no_link() {
    let script = r#"deep=$(printf '%0200d/' $(seq 12)); mkdir -p root/$deep; ln -s $deep root/a; mkdir -p root/a/$deep; ln -s $deep root/a/b
        ln -s / root/a/b/out; ln -s a/b/out root/link; mkdir own; ln -s "$pki/ca.key" root/a/b/key; ln -s ../a/b/key root/etc/ca.key
        refused 'too long' backup create --to "root/link$PWD/own"; refused 'is a link' --root root/link inspect
        rk csr generate --all --only apiserver --out requests; unset RESCUE_KIT_ROOT
        refused 'too long' csr sign requests --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key root/etc/ca.key"#;
    with_stick("ext4", script);
}

#[test]
fn an_audit_is_not_packed_again_for_another_layout() {
    let script = r"export RESCUE_KIT_STATE_DIR=$PWD/state; rk run --all --yes; cp state/roots/*/runs/*/audit.tar.gz before
        mkdir -p root/var/lib/rancher/k3s/server/tls; rk audit pack; cmp before state/roots/*/runs/*/audit.tar.gz
        echo damaged | tee state/roots/*/runs/*/layout.json; rk audit pack --profile kubeadm; cmp before state/roots/*/runs/*/audit.tar.gz
        # Earlier versions did not record the layout.
        rm state/roots/*/runs/*/layout.json; refused 'the run had the layout kubeadm.* --profile kubeadm' audit pack
        rk audit pack --profile kubeadm; cmp before state/roots/*/runs/*/audit.tar.gz";
    with_stick("ext4", script);
}

#[test]
fn a_run_during_which_another_certificate_is_damaged_is_no_success() {
    let script = r#"rm "$pki/../admin.conf"; status=0; after_plan ': >"$pki/etcd/server.crt"' run --only admin.conf >said 2>&1 || status=$?
        [ $status = 7 ]; [ -s "$pki/../admin.conf" ]; rk run --yes; rm "$pki/../admin.conf"; status=0
        rm key; cp "$pki"/etcd/ca.* ~; after_plan 'cp "$pki/front-proxy-ca.crt" "$pki/etcd/ca.crt"; cp "$pki/front-proxy-ca.key" "$pki/etcd/ca.key"' run >said 2>&1 || status=$?
        [ $status = 7 ]; [ -s "$pki/../admin.conf" ]; cp ~/ca.* "$pki/etcd"; rm key "$pki/../admin.conf"; status=0
        openssl x509 -in "$pki/etcd/ca.crt" -key "$pki/etcd/ca.key" -preserve_dates -out limited -extfile /dev/stdin <<END
nameConstraints=critical,permitted;DNS:other.test
END
        after_plan 'cp limited "$pki/etcd/ca.crt"' run >said 2>&1 || status=$?; [ $status = 7 ]"#;
    with_stick("ext4", script);
}

/// Behind the new CA, the expired one counts against its leaves.
#[test]
fn trust_succeeds_for_an_expired_ca_whose_key_is_lost() {
    let script = r#"openssl x509 -in "$pki/ca.crt" -key "$pki/ca.key" -days 1 -out short; cat short >"$pki/ca.crt"; rm "$pki/ca.key"
        export RESCUE_KIT_NOW="$(date -u -d '2 days' +%FT%TZ)"
        rk ca rotate begin ca --out new --yes; rk ca rotate trust --from new --key-is-lost --yes"#;
    with_stick("ext4", script);
}

#[test]
fn the_names_of_an_accounts_files_make_no_backup_unreadable() {
    let script = r#"mkdir "$pki/etcd/x" copies; (cd "$pki/etcd/x"; seq -f "%04g\"$(printf '{%.0s' $(seq 240))" 2200 | tr '\n' '\0' | xargs -0 touch)
        rk backup create --to copies; rk backup verify copies/*"#;
    with_stick("ext4", script);
}

#[test]
fn countless_files_of_an_account_prevent_no_restore() {
    let script = r#"mkdir "$pki/etcd/x" copies; chown 998 "$pki/etcd/x"; (cd "$pki/etcd/x"; seq -f "%05g$(printf '\001%.0s' $(seq 240))" 12000 | xargs mkdir)
        rk backup create --to copies >said; rm -r "$pki/etcd/x" "$pki/apiserver.crt"; rk backup restore copies/* --yes; [ -s "$pki/apiserver.crt" ]"#;
    with_stick("ext4", script);
}

#[test]
fn sparse_files_of_an_account_fill_no_disk_in_a_restore() {
    let script = r#"cp -a root stick; mkdir disk; mount --bind stick disk; export RESCUE_KIT_ROOT=$PWD/disk/root; pki=$RESCUE_KIT_ROOT/etc/kubernetes/pki
        mkdir "$pki/etcd/x" copies; (cd "$pki/etcd/x"; truncate --size 8M $(seq 20)); chown -R 998 "$pki/etcd/x"
        ssh-keygen -q -t ed25519 -N '' -f key; rk backup create --to copies --encrypt-to key.pub >said; rm -r "$pki/etcd/x" "$pki/ca.key"
        rk --profile kubeadm backup restore copies/* --identity key --sha256 "$(cat copies/* | sha256sum | cut -c 1-64)" --yes; [ -s "$pki/ca.key" ]"#;
    with_stick("ext4", script);
}

/// With a file of the account in it, the directory would stay root's, and open to the account.
#[test]
fn a_restored_directory_is_closed_until_it_has_its_owner() {
    let script = r#"mkdir "$pki/etcd/x" copies; echo a >"$pki/etcd/x/a"; chown -R 998 "$pki/etcd/x"; chmod 775 "$pki/etcd/x"
        rk backup create --to copies; rm -r "$pki/etcd/x"; strace -f -o calls -e mkdirat "$binary" backup restore copies/* --yes
        grep -q '"x", 0700' calls; [ "$(stat -c %u:%a "$pki/etcd/x")" = 998:775 ]"#;
    with_stick("ext4", script);
}

/// On ext4 with blocks of 1 KiB, these fit only if the second one is set first.
#[test]
fn the_attributes_of_an_accounts_file_prevent_no_restore() {
    let script = r#"cp -a root stick; mkdir disk; mount --bind stick disk; export RESCUE_KIT_ROOT=$PWD/disk/root; pki=$RESCUE_KIT_ROOT/etc/kubernetes/pki
        touch "$pki/etcd/x"; chown 998 "$pki/etcd/x"
        python3 -c "
import os, sys
def fits(order, sizes):
    for name in os.listxattr(sys.argv[1]): os.removexattr(sys.argv[1], name)
    try: return all(os.setxattr(sys.argv[1], 'user.' + name, b'x' * sizes[name]) is None for name in order)
    except OSError: return False
assert any(not fits('abc', sizes) and fits('bac', sizes) for sizes in (dict(a=4, b=60, c=c) for c in range(4040, 800, -4)))" "$pki/etcd/x"
        mkdir copies; rk backup create --to copies; rm "$pki/etcd/x" "$pki/apiserver.crt"
        rk backup restore copies/* --yes; [ -e "$pki/etcd/x" ]; [ -s "$pki/apiserver.crt" ]"#;
    with_stick("ext4", script);
}

#[test]
fn no_run_begins_whose_records_could_not_be_read_again() {
    let script = r#"cd "$pki/etcd"; printf 'subjectAltName=DNS:a%s\n' "$(seq -f ',DNS:%g' 100000 | tr -d '\n')" >~/names
        for name in server peer healthcheck-client; do
            openssl req -new -key $name.key -subj /CN=cp1 | openssl x509 -req -CA ca.crt -CAkey ca.key -days 1 -extfile ~/names -out $name.crt
        done
        cp server.crt ~/before; refused 'would have more than 16 MiB' run --yes; cmp server.crt ~/before
        until rk run --yes 2>~/said; do rm "$RESCUE_KIT_ROOT$(tr -s ' \n' ' ' <~/said | sed 's/.*the largest is //; s/ $//')"; done
        rk audit export --format csv | grep -q etcd-server"#;
    with_stick("ext4", script);
}

#[test]
fn the_ledger_names_a_run_that_cannot_be_read() {
    let script = r"rk run --all --yes; run=$(ls root/var/lib/rescue-kit/runs); echo >>root/var/lib/rescue-kit/runs/$run/plan.json
        status=0; rk audit export --format csv 2>said || status=$?; [ $status = 3 ]; grep -q $run said";
    with_stick("ext4", script);
}

#[test]
fn the_runbook_takes_a_directory_from_an_account_that_an_acl_names() {
    let script = r#"chown 998 "$pki/etcd"; chmod 755 . root
        python3 -c "import os, struct, sys
entries = (1, 7, -1), (2, 7, 998), (4, 5, -1), (16, 7, -1), (32, 5, -1)
os.setxattr(sys.argv[1], 'system.posix_acl_access', struct.pack('<I', 2) + b''.join(struct.pack('<HHi', *one) for one in entries))" "$pki/etcd"
        rk explain RK0303 | sed -n '/^Mend/,/former owner may/s/^  \$ //p' | sed "s,FILE,$pki/etcd," | sh -e
        cd "$pki/etcd"; if setpriv --reuid 998 --regid 998 --clear-groups ln -s /etc/shadow link; then exit 1; fi"#;
    with_stick("ext4", script);
}

/// Defines `acl PATH access|default PERMISSIONS USER...`.
const ACL: &str = r#"acl() { python3 -c "import os, struct, sys
path, kind, may, *users = sys.argv[1:]
entries = [(1, 7, -1)] + [(2, int(may), int(user)) for user in users] + [(4, 5, -1), (16, 5, -1), (32, 5, -1)]
os.setxattr(path, 'system.posix_acl_' + kind, struct.pack('<I', 2) + b''.join(struct.pack('<HHi', *one) for one in entries))" "$@"; }
"#;

#[test]
fn a_link_of_roots_in_the_directory_of_an_account_leads_only_to_its_files() {
    let script = r#"key=$pki/etcd/peer.key; mv "$key" root/etc/shadow; cp root/etc/shadow before; ln -s /etc/shadow "$key"
        chown 998 "$pki/etcd"; refused 'link of another user' run --all --yes --key new; cmp before root/etc/shadow
        mkdir "$pki/etcd/old"; mv "$key" "$pki/etcd/old"
        sed -i s,etcd/peer.key,etcd/old/peer.key, "$pki/../manifests/etcd.yaml"; refused 'link of another user' run --all --yes --key new
        sed -i s,etcd/old/,etcd/, "$pki/../manifests/etcd.yaml"; mv "$pki/etcd/old/peer.key" "$key"
        # That account counts as root.
        chown -R 998 "$pki/.."; chown -h 0 "$key"; rk run --all --yes --key new; if cmp before root/etc/shadow; then exit 1; fi"#;
    with_stick("ext4", script);
}

#[test]
fn a_link_of_an_account_passes_a_directory_with_an_acl_only_if_it_lies_below_it() {
    let script = r#"key=$pki/etcd/peer.key; mkdir -p root/pods/data; chmod 755 root/pods; acl root/pods access 0 998
        mv "$key" root/pods/data/k; ln -s /pods/data/k "$key"; chown -hR 998:998 root/pods/data "$key"
        refused 'link of another user' run --all --yes
        mv root/pods/data "$pki/etcd"; ln -sf data/k "$key"; chown -h 998:998 "$key"; chgrp 998 "$pki/etcd"; chmod 750 "$pki/etcd"; rk run --all --yes"#;
    with_stick("ext4", &format!("{ACL}{script}"));
}

#[test]
fn the_acls_of_an_account_prevent_no_restore() {
    let script = r#"cp -a root stick; mkdir disk; mount --bind stick disk; export RESCUE_KIT_ROOT=$PWD/disk/root; pki=$RESCUE_KIT_ROOT/etc/kubernetes/pki; x=$pki/etcd/x
        mkdir -p "$x/y" "$x/z" copies; touch "$x/y/f" "$x/z/f" "$x/large"; chown -R 998 "$x"
        acl "$x/large" access 4 $(seq 5000 5099); acl "$x/y" access 4 $(seq 5000 5099); acl "$x/z" access 4 $(seq 5000 5039)
        acl "$x" default 4 $(seq 6000 6039)
        rk backup create --to copies | tr -s ' \n' ' ' | grep -q 'x/large.* has extended attributes that are too large'
        rm -r "$x" "$pki/apiserver.crt"; rk backup restore copies/* --yes; [ -s "$pki/apiserver.crt" ]
        [ "$(python3 -c "import os; print(*os.listxattr('$x/z'))")" = system.posix_acl_access ]"#;
    with_stick("ext4", &format!("{ACL}{script}"));
}

#[test]
fn a_restore_can_be_limited_to_some_paths() {
    let script = r#"mkdir copies; mv "$pki" "$pki/../ssl"; ln -s ssl "$pki"; rk backup create --to copies
        rm "$pki/apiserver.crt" "$pki/apiserver.key" "$pki/etcd/peer.crt" "$pki/etcd/server.crt"
        rk backup restore copies/* --only-path /etc/kubernetes/pki/api --yes 2>said || [ $? = 2 ]; grep -q 'has no file at' said
        rk backup restore copies/* --only-path /etc/kubernetes/pki/apiserver.crt --only-path /etc/kubernetes/ssl/etcd/ --yes --check --output json >plan
        grep -q peer.crt plan; if grep -q '"/etc/kubernetes/[a-z]*/apiserver.key"' plan; then exit 1; fi
        rk backup restore copies/* --only-path /etc/kubernetes/pki/apiserver.crt --only-path /etc/kubernetes/ssl/etcd/ --yes
        cd "$pki"; [ -s apiserver.crt ]; [ -s etcd/peer.crt ]; [ -s etcd/server.crt ]; [ ! -e apiserver.key ]; cd - >/dev/null
        rm "$pki"; set -- --profile kubeadm backup restore copies/* --sha256 "$(cat copies/* | sha256sum | cut -c-64)" --yes
        refused 'leads out of the paths.*name the link and its target' "$@" --only-path /etc/kubernetes/pki/apiserver.key
        rk "$@" --only-path /etc/kubernetes/pki --only-path /etc/kubernetes/ssl
        [ -s "$pki/apiserver.key" ]"#;
    with_stick("ext4", script);
}

#[test]
fn no_link_in_a_backup_leads_a_restore_out_of_the_named_paths() {
    let script = r#"mkdir copies; cp -a root other; cd other/etc/kubernetes; echo evil >manifests/evil.yaml; ln -s /etc/kubernetes/manifests pki/a; ln -s a pki/b; cd ../../..
        rk --root other backup create --to copies; set -- backup restore copies/* --only-path /etc/kubernetes/pki --yes
        refused 'no backup that this node recorded' "$@"; if grep 'backup restore' ~/said; then exit 1; fi
        refused 'leads out of the paths' "$@" --sha256 "$(cat copies/* | sha256sum | cut -c-64)"; [ ! -e "$pki/../manifests/evil.yaml" ]"#;
    with_stick("ext4", script);
}

#[test]
fn neither_dots_nor_a_link_above_the_named_paths_widen_a_restore() {
    let script = r#"export RESCUE_KIT_STATE_DIR=$PWD/state; top=$PWD/root/etc/kubernetes; touch "$top/manifests/evil.yaml"; ln -s pki/etcd/../../manifests "$top/old"
        rk backup create; rm "$top/manifests/evil.yaml" "$top/old" "$pki/etcd/peer.crt"
        rk backup restore state/roots/*/backups/* --only-path /etc/kubernetes/pki/etcd --yes 2>said
        tr -s ' \n' ' ' <said | grep 'evil.yaml is not restored'; [ -s "$pki/etcd/peer.crt" ]; [ ! -e "$top/manifests/evil.yaml" ]
        refused 'may lead out.*name only paths' backup restore state/roots/*/backups/* --only-path /etc/kubernetes/old --yes
        cp -a root other; mv other/etc/kubernetes/* other/var/lib/kubelet/pki; rmdir other/etc/kubernetes; ln -s /var/lib/kubelet/pki other/etc/kubernetes
        mkdir copies; rk --root other backup create --to copies; rm -r "$top"
        refused 'lies or leads out of the paths' --profile kubeadm backup restore copies/* --sha256 "$(cat copies/* | sha256sum | cut -c-64)" --yes \
            --only-path /etc/kubernetes/pki --only-path /var/lib/kubelet/pki"#;
    with_stick("ext4", script);
}

#[test]
fn a_directory_above_the_named_paths_becomes_roots() {
    let script = r#"top=root/etc/kubernetes; mkdir copies; chmod 1777 $top; chmod 750 "$pki/etcd"; chown 998 $top "$pki/etcd"; rk backup create --to copies; rm -r $top
        rk --profile kubeadm backup restore copies/* --only-path /etc/kubernetes/pki --sha256 "$(cat copies/* | sha256sum | cut -c-64)" --yes
        [ "$(stat --format '%a %u' $top "$pki/etcd" | xargs)" = '755 0 750 998' ]
        rm -r "$pki/etcd"; set -- backup restore copies/* --only-path /etc/kubernetes/pki/etcd/ca.crt --yes
        refused 'would lock its former users out.*name that directory' "$@"; rk "$@" --only-path /etc/kubernetes/pki/etcd; [ -s "$pki/etcd/ca.crt" ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_restore_leaves_room_for_its_rollback() {
    let script = r#"cp -a root stick; mkdir disk copies; mount --bind stick disk; export RESCUE_KIT_ROOT=$PWD/disk/root; own=$RESCUE_KIT_ROOT/etc/kubernetes/pki/etcd
        touch "$own"/a "$own"/b "$own"/c "$own"/d; rk backup create --to copies; truncate --size 15M "$own"/?; chown 998 "$own"/?
        refused 'MiB free' backup restore copies/* --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_copy_whose_former_files_are_back_is_not_resumed() {
    let script = r#"export RESCUE_KIT_STATE_DIR=$PWD/state; cp "$pki"/apiserver.* .; rk run --all --yes; sed -i '$d' state/roots/*/runs/*/journal.jsonl
        cp apiserver.* "$pki"; refused 'apiserver.*rollback.*--overwrite' resume --yes; refused 'abandon' resume --check
        refused 'rollback.*--overwrite' run --all --yes; if grep 'rescue-kit resume' ~/said; then exit 1; fi
        cp -a root kept; cp -a state kept-state; rk rollback --overwrite --yes; rm -r root state; mv kept root; mv kept-state state
        rk runs abandon "$(ls state/roots/*/runs)" --yes; rk run --all --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_key_gets_no_entry_of_an_acl_that_its_plan_did_not_see() {
    let script = r#"acl "$pki/apiserver.key" access 4 997; chmod 640 "$pki/apiserver.key"; after_plan 'acl "$pki/apiserver.key" access 4 998' run --all --only apiserver
        [ "$(ls -l "$pki/apiserver.key" | cut -c-11)" = '-rw------- ' ]"#;
    with_stick("ext4", &format!("{ACL}{script}"));
}

#[test]
fn the_list_of_backups_has_no_digest_of_the_disk_that_was_at_this_path_before() {
    let script = r#"export RESCUE_KIT_STATE_DIR=$PWD/state; rk run --all --yes; rk backup create; [ "$(rk backup list | wc -l)" = 2 ]
        openssl rand -hex 16 >root/etc/machine-id; rk backup list >list; [ ! -s list ]"#;
    with_stick("ext4", script);
}

#[test]
fn exported_secrets_are_rolled_back_only_as_what_they_were() {
    let script = r#"export RESCUE_KIT_STATE_DIR=$PWD/state RESCUE_KIT_ROOT=$PWD/export; mkdir export; cp "$TENANT" export; rk run --yes
        mkdir -p export/var/lib/rancher/k3s/server/tls; refused 'the run had the layout cluster-api' rollback --yes; rm -r export/var
        sed -i 's,namespace: .*,&x,' export/secrets.yaml; refused 'another tenant or namespace' rollback --yes
        sed -i 's,cluster.x-k8s.io/cluster-name: .*,&x,' export/secrets.yaml; refused 'has not only the Secrets of one tenant' rollback --yes --profile cluster-api"#;
    let tenant = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/tenants/cluster-api/expired/secrets.yaml"
    );
    with_stick("ext4", &script.replace("$TENANT", tenant));
}

#[test]
fn a_forged_administrator_in_a_copied_tree_chooses_no_groups() {
    let script = r#"openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out crt -subj /O=chosen/CN=kubernetes-admin \
            -CA "$pki/etcd/ca.crt" -CAkey "$pki/etcd/ca.key" -addext basicConstraints=CA:FALSE; cat "$pki/etcd/ca.crt" >>"$pki/ca.crt"
        sed -i "s,client-certificate-data:.*,client-certificate-data: $(base64 -w0 crt)," "$pki/../admin.conf"
        sed -i 's/\(image: .*\):v1.*/\1:latest/' "$pki/../manifests/kube-apiserver.yaml"
        rk kubeconfig user --client-name kubernetes-admin --out new.conf
        sed -n 's/.*client-certificate-data: //p' new.conf | tr -d '"' | base64 -d | openssl x509 -noout -subject | grep kubeadm:cluster-admins"#;
    with_stick("ext4", script);
}

#[test]
fn the_list_of_backups_has_no_digest_of_an_encrypted_file() {
    let script = r#"ssh-keygen -q -t ed25519 -N '' -f key; rk backup create --to stick --encrypt-to key.pub; rk run --all --yes; cd root/var/lib/rescue-kit
        mkdir -p backups; cp "$stick"/*.age backups; cp "$stick"/*.age runs/*/backup.tar.gz; rk backup list >~/list; [ ! -s ~/list ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_restore_that_has_no_room_for_sparse_files_is_refused_before_it_begins() {
    let script = r#"cp -a root stick; mkdir disk; mount --bind stick disk; export RESCUE_KIT_ROOT=$PWD/disk/root; pki=$RESCUE_KIT_ROOT/etc/kubernetes/pki
        mkdir copies; (cd "$pki/etcd"; truncate --size 15M a b c d e); rk backup create --to copies; rm "$pki"/etcd/? "$pki/apiserver.crt"
        refused 'MiB free' backup restore copies/* --yes
        fallocate --length 40M disk/full
        refused 'MiB free.* --only-path' --state-dir "$PWD/state" backup restore copies/* --sha256 "$(cat copies/* | sha256sum | cut -c-64)" --yes
        rk backup restore copies/* --only-path /etc/kubernetes/pki/apiserver.crt --yes; [ -s "$pki/apiserver.crt" ]"#;
    with_stick("ext4", script);
}

#[test]
fn an_account_does_not_choose_the_keys_of_root_that_a_plain_copy_leaves_out() {
    let script = r#"openssl x509 -in "$pki/apiserver.crt" -noout -pubkey >public; echo basicConstraints=CA:TRUE >extensions; mkdir copies
        openssl x509 -new -subj /CN=x -force_pubkey public -key "$pki/etcd/ca.key" -extfile extensions -out "$pki/etcd/x"; cat "$pki/apiserver.crt" >>"$pki/etcd/ca.crt"
        chown 998 "$pki/etcd/x" "$pki/etcd/ca.crt"; rk backup create --to copies; tar -tf copies/* >names; grep -q pki/apiserver.key names; if grep ca.key names; then exit 1; fi"#;
    with_stick("ext4", script);
}

#[test]
fn a_run_whose_new_ca_is_exchanged_is_no_success() {
    let script = r#"echo 'nameConstraints=critical,permitted;DNS:other.test' >extensions; status=0
        openssl x509 -in "$pki/etcd/ca.crt" -key "$pki/etcd/ca.key" -preserve_dates -out limited -extfile extensions
        RESCUE_KIT_FAIL="outcome:c01:forward=move $PWD/limited $pki/etcd/ca.crt" rk ca renew etcd-ca --only etcd-ca --yes || status=$?
        [ ! -e limited ]; [ $status = 7 ]"#;
    with_stick("ext4", script);
}

/// The plan takes the damaged key for a link to the lost one.
#[test]
fn a_run_that_leaves_a_selected_certificate_broken_is_no_success() {
    let script = r#"cd "$pki/etcd"; echo x | tee server.crt >peer.key; ln -sf server.crt peer.crt; rm server.key; status=0
        rk run --yes || status=$?; [ $status = 7 ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_certificate_that_two_keys_share_is_refused_before_the_run() {
    let script = r#"cd "$pki/etcd"; echo x >server.crt; ln -sf server.crt peer.crt; why='shares its certificate with etcd-[a-z]*, but not the file of its key'
        refused "$why" run --yes; cp server.key peer.key; refused "$why" run --yes; [ "$(cat server.crt)" = x ]
        ln -sf server.key peer.key; rk run --yes; rm server.key; rk run --yes; rk verify"#;
    with_stick("ext4", script);
}

#[test]
fn the_ledger_says_that_it_lacks_the_runs_of_another_machine_id() {
    let script = r"export RESCUE_KIT_STATE_DIR=$PWD/state; printf '%032d\n' 1 >root/etc/machine-id; rk run --all --yes
        rk audit export 2>said | grep -q apiserver; [ ! -s said ]
        printf '%032d\n' 2 >root/etc/machine-id; rk audit export 2>&1 | grep 'the ledger lacks 1 run'";
    with_stick("ext4", script);
}

#[test]
fn no_cas_are_staged_for_a_node_without_any() {
    let script = "refused 'has no CA of the layout `k3s`' --profile k3s ca stage --out new";
    with_stick("ext4", script);
}

#[test]
fn a_large_journal_is_read_and_a_run_with_an_unreadable_one_is_pruned() {
    let script = r#"rk run --all --yes; run=$(echo root/var/lib/rescue-kit/runs/*); truncate --size 100M "$run/journal.jsonl"
        rk rollback --check; truncate --size 300M "$run/journal.jsonl"; rk runs prune --keep 0 || true; [ -d "$run/undo" ]
        rk runs abandon "${run##*/}" --yes; rk runs prune --keep 0 --yes; [ ! -e "$run/undo" ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_link_that_an_account_left_in_a_directory_of_roots_prevents_no_restore() {
    let script = r#"mkdir copies; ln -s /tmp/x "$pki/etcd/left"; chown -h 998 "$pki/etcd/left"; rk backup create --to copies
        rm -r "$pki/apiserver.crt" root/var/lib/rescue-kit; rk backup restore copies/* --sha256 "$(cat copies/* | sha256sum | cut -c-64)" --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_rollback_over_sparse_files_fills_no_disk() {
    let script = r"cp -a root stick; mkdir disk; mount --bind stick disk; export RESCUE_KIT_ROOT=$PWD/disk/root; rk run --all --yes
        cd disk/root/etc/kubernetes/pki; truncate --size 15M apiserver*.* etcd/server.* etcd/peer.*; cd - >/dev/null
        refused 'has no room' rollback --overwrite --yes; [ ! -e disk/root/var/lib/rescue-kit/runs/*/foreign ]
        cd disk/root/etc/kubernetes/pki; truncate --size $(($(df --output=avail . | tail -n 1) / 8 - 100))K apiserver*.* etcd/server.*; truncate --size 1 etcd/peer.*
        cd - >/dev/null; refused 'has no room' rollback --overwrite --yes";
    with_stick("ext4", script);
}

/// With `user_allow_other` in `/etc/fuse.conf`, any user can make such a mount over a directory of his.
#[test]
fn root_uses_no_file_system_that_an_account_serves() {
    let script = r#"cp -a "$pki/etcd" his; echo secret >root/etc/shadow; ln -sf /etc/shadow his/peer.crt; ln -s /etc his/up
        rm "$pki"/etcd/*; chown 998 "$pki/etcd"; ln -sf up/shadow his/server.crt; truncate --size 8M served; mkfs.ext4 -q -d his served
        setpriv --ruid 998 fuse2fs -o allow_other served "$pki/etcd"; trap 'umount "$pki/etcd"' EXIT; grep -q user_id=998 /proc/self/mounts
        rk run --all --yes || true; [ "$(cat root/etc/shadow)" = secret ]; diff -r --no-dereference -x lost+found his "$pki/etcd"
        rk backup create | grep 'left out.*etcd.*he has mounted it'
        if tar -xOf root/var/lib/rescue-kit/backups/* | grep -qx secret; then exit 1; fi"#;
    with_stick("ext4", script);
}

#[test]
fn a_key_that_an_account_may_have_exchanged_is_not_copied_for_an_answer() {
    let script = r#"cp "$pki"/etcd/ca.* .; rk csr generate --all --only etcd-server --key reuse --out asked
        rk csr sign asked --profile kubeadm --ca-id etcd-ca --ca-cert ca.crt --ca-key ca.key
        cd "$pki/etcd"; mkdir own; mv server.* own; sed -i 's,pki/etcd/server,pki/etcd/own/server,' ../../manifests/etcd.yaml
        sed -i 's/^/ /' own/server.key; echo x >own/server.crt; chown 1000 own; cd - >/dev/null
        refused 'needs its key written again, but another account may have exchanged' csr install asked --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_large_certificate_file_of_an_account_is_not_listed() {
    let script = r#"own=$pki/etcd/healthcheck-client.crt; for _ in $(seq 8); do cat "$own" "$own" >twice; cp twice "$own"; done
        said() { rk inspect | tr -s ' \n' ' '; }; if said | grep '128 KiB'; then exit 1; fi
        chown 998 "$own"; said | grep 'has more than 128 KiB, and is not root'
        for _ in $(seq 400); do cat "$pki/front-proxy-ca.crt"; done >>"$pki/etcd/ca.crt"; chown 998 "$pki/etcd/ca.crt"; rk run --yes
        long=$(printf %0200d 0); mkdir "$pki/etcd/$long"; for name in $(seq 3000); do echo x >"$pki/etcd/$long/$long$name.crt"; done
        size() { rk inspect --output json | wc -c; }; of_root=$(size); chown 998 "$pki/etcd"; [ $((3 * $(size))) -lt "$of_root" ]
        [ "$(said | grep -o 'further files of its account are left out' | wc -l)" = 1 ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_copy_of_etcds_files_has_no_set_id_bits_and_leaves_room_on_a_disk_of_the_node() {
    let script = r#"db=root/var/lib/etcd/member/db; mkdir -p "${db%/*}" small; touch $db; chmod 6755 $db; ssh-keygen -q -t ed25519 -N '' -f key
        mount -t tmpfs -o size=2m,mode=700 small small; set -- backup create --backup-etcd --to small --encrypt-to key.pub
        rk "$@"; age -d -i key small/etcd-files-* | tar -tv | grep '^-rwxr-xr-x'
        truncate --size 1500K $db; refused 'cannot write' "$@""#;
    with_stick("ext4", script);
}

#[test]
fn a_copy_of_etcds_files_does_not_lack_a_linked_directory() {
    let script = r"mkdir -p root/var/lib/etcd/member/wal root/snap; touch root/var/lib/etcd/member/wal/0.wal root/snap/db
        ln -s /snap root/var/lib/etcd/member/snap; refused 'would lack what is behind it' backup create --backup-etcd";
    with_stick("ext4", script);
}

#[test]
fn a_root_that_is_a_link_is_refused() {
    let script = r#"mkdir trees; ln -s /proc/self/fd/4/../../../../../../../.. trees/a; ln -s ../root trees/b; ln -s .. trees/c
        for root in trees/a trees/b/ trees/b/. trees/c/root; do refused 'is a link, and --root follows none' --root $root inspect; done
        refused 'is a link' --root trees/b inspect; eval "$(tr -s ' \\\n' ' ' <~/said | grep -o 'stat -c %N [^ ]*')" | grep -q '\.\./root'"#;
    with_stick("ext4", script);
}

#[test]
fn a_copied_tree_neither_advertises_nor_gets_a_backup_of_this_machine() {
    let script = r#"mkdir copies; openssl rand -hex 16 >root/etc/machine-id; cp -a root other; openssl rand -hex 16 >other/etc/machine-id
        rk backup create --to copies; set -- --root other backup restore copies/* --sha256 "$(sha256sum copies/* | cut -c-64)" --yes --check
        rk "$@"; cp -a /etc machine; cp root/etc/machine-id machine; mount --bind machine /etc; refused 'from this machine' "$@"; umount /etc
        rk run --all --yes --backup-to copies | grep -q copies/backup-; rk rollback --yes >said; if grep copies/backup- said; then exit 1; fi
        rk audit show 2>&1 >/dev/null | grep -q 'copied files say'"#;
    with_stick("ext4", script);
}

#[test]
fn a_copied_tree_does_not_change_the_audit_of_a_run_that_is_kept_outside_of_it() {
    let script = r#"units=root/etc/systemd/system; mkdir -p $units; export RESCUE_KIT_STATE_DIR=$PWD/state RESCUE_KIT_NOW="$(date -u -d '400 days' +%FT%TZ)"
        for file in "$pki"/../manifests/*; do
            name=$(basename "$file" .yaml); printf '[Service]\nExecStart=/usr/bin/%s %s\n' $name "$(sed -n 's/^ *- \(--.*\)/\1/p' "$file" | xargs)" >$units/$name.service; rm "$file"
        done
        rk run --yes --skip scheduler.conf; cp state/roots/*/runs/*/audit.tar.gz first; rk audit report >report
        rm $units/kube-scheduler.service; rk audit pack; cmp first state/roots/*/runs/*/audit.tar.gz; rk audit report | cmp - report
        mkdir -p root/var/lib/rancher/k3s/server/tls; rk rollback --yes --output json | grep -q 'apiserver expired'"#;
    with_stick("ext4", script);
}

#[test]
fn a_node_that_is_named_like_the_manifest_keeps_no_other_from_its_certificate() {
    let script = r#"mkdir -p all/manifest.json; rk csr generate --all --only apiserver --out all/cp1
        rk csr sign all --many --partial --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" || true; [ -s all/cp1/apiserver.crt ]
        refused 'has not the name of a given node' csr sign all/cp1 --node cp1,cp2 --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        rm -r all/manifest.json all/cp1/apiserver.crt; touch all/manifest.json
        rk csr sign all --node cp1,manifest.json --partial --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" || true; [ -s all/cp1/apiserver.crt ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_restore_names_the_files_of_users_that_it_leaves_out() {
    let script = r#"echo own >"$pki/other"; mkdir copies; rk backup create --to copies; echo his >"$pki/other"; chown 1500 "$pki/other"
        rk backup restore copies/* --yes 2>&1 | tr -s ' \n' ' ' | grep -q 'pki/other is not restored'"#;
    with_stick("ext4", script);
}

#[test]
fn the_installed_certificate_is_no_answer_to_a_request_with_its_key() {
    let script = r#"rk run --all --only apiserver --yes; rk csr generate --all --only apiserver --key reuse --san new.example.test --out requests; cp "$pki/apiserver.crt" requests
        refused 'lacks a requested name' csr sign requests --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        rm -r requests; export RESCUE_KIT_NOW="$(date -u -d '300 days' +%FT%TZ)"
        rk csr generate --all --only apiserver --key reuse --out requests; cp "$pki/apiserver.crt" requests
        refused 'is older than the request' csr sign requests --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key""#;
    with_stick("ext4", script);
}

/// The shell follows the link of a user to any file of root's whose content he knows.
#[test]
fn an_open_file_that_all_can_read_is_no_secret_and_names_no_reader() {
    let script = r"ssh-keygen -q -t ed25519 -N '' -f key; chmod 644 key key.pub
        refused 'other users can know' run --all --yes --sign-key /dev/fd/3 3<key
        refused 'other users can know' backup create --to stick --encrypt-to passphrase --passphrase-file - <key
        refused 'other users can know' backup create --to stick --encrypt-to passphrase --passphrase-file - </proc/$$/environ
        refused 'name the file itself' backup create --to stick --encrypt-to /dev/fd/3 3<key.pub
        rk backup create --to stick --encrypt-to key.pub";
    with_stick("ext4", script);
}

#[test]
fn patterns_limit_the_users_of_a_control_plane_that_is_named() {
    let script = r#"rk csr generate --all --only super-admin.conf --out requests
        set -- csr sign requests --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" --node cp1 --allow-name 'cp*'
        refused system:masters "$@"; rk "$@" --allow-name 'system:*' --allow-name 'kubernetes-*'
        rm -r requests; rk csr generate --all --only kubelet-client --out requests; rk "$@""#;
    with_stick("ext4", script);
}

#[test]
fn refresh_copies_no_key_from_the_file_of_the_ca() {
    let script = r#"mkdir -p root/root/.kube; cp "$pki/../admin.conf" root/root/.kube/config; rk run --all --yes
        cat "$pki/ca.crt" "$pki/ca.key" >root/both; sed -i 's,authority-data.*,authority: /both,' "$pki/../admin.conf"
        rk kubeconfig refresh --yes | grep refreshed
        sed -n 's/.*authority-data: //p' root/root/.kube/config | base64 -d | cmp - "$pki/ca.crt""#;
    with_stick("ext4", script);
}

#[test]
fn a_ca_that_was_exchanged_after_the_plan_signs_nothing() {
    let script = r#"after_plan 'cp "$pki"/ca.* "$pki/etcd"' run --all --only etcd-peer >said 2>&1 || true
        tr -s ' \n' ' ' <said | grep 'etcd/ca.key was changed by another process'"#;
    with_stick("ext4", script);
}

#[test]
fn a_lost_directory_is_restored_with_its_acl() {
    // Owner and user 100 may write, the group may not (`acl(5)`).
    let script = r#"acl=0200000001000700ffffffff020007006400000004000500ffffffff10000700ffffffff20000000ffffffff
        at="'$pki/etcd', 'system.posix_acl_access'"; python3 -c "import os; os.setxattr($at, bytes.fromhex('$acl'))"
        rk backup create; rm -r "$pki/etcd"; rk backup restore root/var/lib/rescue-kit/backups/* --yes
        python3 -c "import os; assert os.getxattr($at).hex() == '$acl'""#;
    with_stick("ext4", script);
}

#[test]
fn a_quiet_run_names_the_copy_of_its_backup() {
    with_stick(
        "ext4",
        "rk run --all --yes --quiet --backup-to home | grep '^copy'",
    );
}

#[test]
fn answers_do_not_send_a_rescue_to_a_tree_on_the_stick() {
    let script = r#"unset RESCUE_KIT_ROOT; cp -a root stick
        echo "root = '$PWD/root'" >~/answers; rk run --yes --answers ~/answers
        echo "root = '$stick/root'" >~/answers; refused 'take `root` out' run --yes --answers ~/answers"#;
    with_stick("ext4", script);
}

#[test]
fn trust_shows_the_fingerprints_of_what_is_new() {
    let script = r#"rk ca rotate begin ca --out new --yes; rk sa rotate begin --out new --yes
        for what in sa ca; do rk $what rotate trust --from new --check >shown; [ "$(grep -c SHA-256 shown)" = 1 ]; done
        tr -s ' \n' ' ' <shown | grep "for ca: SHA-256 $(openssl x509 -in new/ca.crt -outform der | sha256sum | cut -c -64)""#;
    with_stick("ext4", script);
}

#[test]
fn a_node_without_its_runs_does_not_guess_which_key_of_tokens_is_new() {
    let script = r#"rk sa rotate begin --out new --yes
        for phase in trust sign; do
            rk sa rotate $phase --from new --yes; rm -r root/var/lib/rescue-kit
            refused 'which is the new one' sa rotate drop --yes
        done
        rk sa rotate drop --from new --yes; cmp new/sa.pub "$pki/sa.pub""#;
    with_stick("ext4", script);
}

#[test]
fn the_certificate_for_a_server_name_keeps_its_subject_when_its_key_is_lost() {
    let script = r#"cp "$pki/apiserver.crt" "$pki/sni.crt"; at=/etc/kubernetes/pki/sni
        sed -i "s|^    - kube-apiserver$|&\n    - --tls-sni-cert-key=$at.crt,$at.key|" "$pki/../manifests/kube-apiserver.yaml"
        rk run --yes; [ -s "$pki/sni.key" ]; openssl x509 -in "$pki/sni.crt" -noout -subject | grep kube-apiserver"#;
    with_stick("ext4", script);
}

#[test]
fn an_endless_header_of_age_is_not_parsed() {
    let script = r#"age-keygen -o ~/key; age-keygen -y ~/key >~/one
        yes "$(cat ~/one)" | head -n 700 >~/many; carry_backup; age -R ~/many -o stick/copy.age stick/backup-*
        refused 'its header is damaged' backup verify stick/copy.age --identity ~/key"#;
    with_stick("ext4", script);
}

#[test]
fn answers_name_no_layout_of_their_own_and_no_place_for_a_backup() {
    let script = r#"for key in profile backup-to template ca-from; do
            echo "$key = 'kit/x'" >answers; rk run --answers answers 2>&1 | grep -q consent
        done
        echo "profile = 'kubeadm'" >answers; rk run --answers answers --yes"#;
    with_stick("ext4", script);
}

#[test]
fn later_phases_do_not_take_the_former_key_for_the_new_one() {
    let script = r#"mkdir old; cp "$pki/ca.crt" "$pki/sa.pub" old
        for what in ca sa; do
            rk $what rotate begin --out new --yes; rk $what rotate trust --from new --yes
            for phase in sign drop; do refused 'got another new key' $what rotate $phase --from old --yes; done
        done"#;
    with_stick("ext4", script);
}

#[test]
fn a_ca_that_ends_soon_is_rotated_and_drop_says_if_its_issuer_stays() {
    let script = r#"ca() { at=$1; shift; mkdir $at; openssl req -x509 -newkey ed25519 -nodes -subj /CN=$at -keyout $at/ca.key -out $at/ca.crt "$@"; }
        ca top -days 9000
        for days in 200 3000; do
            ca $days -days $days -CA top/ca.crt -CAkey top/ca.key; cat top/ca.crt >>$days/ca.crt
            for phase in trust sign drop; do rk ca rotate $phase --from $days --yes >$days/said; done
        done
        [ "$(grep -l 'still lets in' */said)" = 3000/said ]
        rk ca rotate drop --from 3000 --yes >again; grep -q 'nothing to do' again; grep -q 'still lets in' again
        ca alone -days 4000
        for phase in trust sign drop drop; do rk ca rotate $phase --from alone --yes >said; done
        [ "$(grep -c 'still lets in' said)" = 0 ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_btrfs_without_its_device_counts_as_a_stick() {
    let script = "mount --bind /dev/null $(findmnt -no SOURCE -T stick)
        refused 'counts as on a removable disk' sa rotate begin --out stick/new --yes";
    with_stick("btrfs", script);
}

#[test]
fn a_forged_file_chooses_no_word_of_its_refusal() {
    let script = r#"carry_backup; rk plan --all --out stick/plan || :
        digest=$(rk csr generate --all --out stick/cp1 | sed -n 's/^sha256 *//p')
        mkdir inside; tar -C inside -xzf stick/backup-*
        sed -i 's/"cp1"/"cp1. Type this: sh x"/' inside/manifest.json stick/plan stick/cp1/manifest.json
        (cd inside; find * -type f | tar --format ustar -czf ../stick/forged -T -)
        refused 'not a backup that this node made' backup restore stick/forged --yes
        refused 'not a plan that this node made' apply stick/plan --yes
        refused 'does not have the given digest' csr sign stick/cp1 --node cp1 --sha256 $digest --profile kubeadm \
            --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        rk backup verify stick/forged >shown; grep -q 'of cp1[^ ]*Type[^ ]*x,' shown"#;
    with_stick("ext4", script);
}

#[test]
fn requests_on_a_stick_are_signed_only_with_their_digest() {
    let script = r#"digest=$(rk csr generate --all --out stick/cp1 | sed -n 's/^sha256 *//p')
        set -- csr sign stick/cp1 --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" --again
        refused 'somebody may have added a request' "$@"; [ ! -e stick/cp1/admin.conf.crt ]
        mkdir -p all/cp1; mount --bind stick/cp1 all/cp1
        refused 'somebody may have added' csr sign all --node cp1 --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        rk "$@" --check; rk "$@" --without-digest; rk "$@" --sha256 $digest
        rk csr generate --all --out - >stick/text
        set -- csr sign - --node cp1 --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        refused 'somebody may have added' "$@" <stick/text; rk "$@" --without-digest <stick/text"#;
    with_stick("ext4", script);
}

#[test]
fn a_dropped_key_is_not_trusted_again() {
    let script = r"for what in ca sa; do
            for from in first second; do
                rk $what rotate begin --out $from --yes
                for phase in trust sign drop; do rk $what rotate $phase --from $from --yes; done
            done
            refused 'that this node has dropped' $what rotate trust --from first --yes
        done
        mkdir third; openssl req -x509 -newkey ed25519 -nodes -subj /CN=third -keyout third/ca.key -out third/ca.crt -CA first/ca.crt -CAkey first/ca.key
        cat first/ca.crt >>third/ca.crt
        refused 'dropped .*leave the issuers out' ca rotate trust --from third --yes";
    with_stick("ext4", script);
}

#[test]
fn a_backup_does_not_bring_back_a_key_that_was_replaced_by_hand() {
    for change in [
        "mv sa.new sa.key; rm sa.pub",
        "mv sa.new new.key; openssl pkey -in new.key -pubout -out new.pub; sed -i 's,pki/sa[.],pki/new.,' ../manifests/*",
    ] {
        let script = format!(
            r#"carry_backup
            (cd "$pki"; openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out sa.new; {change})
            refused 'would undo the rotation of sa' backup restore stick/backup-* --yes"#
        );
        with_stick("ext4", &script);
    }
}

#[test]
fn a_file_that_is_copied_among_the_backups_is_not_one_of_this_node() {
    let script = r"rk backup create; set -- root/var/lib/rescue-kit/backups/*; rk backup restore $1 --yes
        zcat $1 | gzip -9 >other; mv other $1
        refused 'not a backup that this node made' backup restore $1 --yes";
    with_stick("ext4", script);
}

#[test]
fn no_ca_follows_a_root() {
    let script = r"rk ca rotate begin ca --out new --yes
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=other -keyout other.key -out other.crt
        openssl x509 -in new/ca.crt -CA other.crt -CAkey other.key >cross.crt; cat cross.crt other.crt >>new/ca.crt
        refused 'is not the CA of the certificate before it' ca rotate trust --from new --yes";
    with_stick("ext4", script);
}

#[test]
fn a_pruned_run_is_not_begun_to_be_undone() {
    let script = r"rk run --all --yes; first=$(ls root/var/lib/rescue-kit/runs); rk runs prune --keep 0; rk run --all --yes
        for flags in --yes '--overwrite --check' '--overwrite --yes'; do refused 'were pruned .*hint: restore a copy' rollback $first $flags; done
        rk run --all --yes";
    with_stick("ext4", script);
}

#[test]
fn an_intermediate_ca_on_a_stick_needs_the_issuer_of_the_installed_one() {
    let script = r#"for name in root forger; do
            openssl req -x509 -newkey ed25519 -nodes -subj /CN=company -days 9000 -keyout $name.key -out $name.crt
        done
        cp "$pki/ca.crt" own.crt; issue() { openssl x509 -in own.crt -CA $1.crt -CAkey $1.key -days $2; }
        issue root 1000 >"$pki/ca.crt"
        set -- plan --ca-from stick --only ca
        issue forger 3000 | cat - forger.crt >stick/ca.crt; refused 'cannot be checked without its issuer' "$@"
        issue forger 3000 | cat - root.crt >stick/ca.crt; refused 'was changed after it was signed' "$@"
        issue root 3000 >stick/ca.crt; refused 'cannot be checked without its issuer' "$@"
        cp stick/ca.crt home; rk run --ca-from home --only ca --check
        cat root.crt >>stick/ca.crt; rk run --ca-from stick --only ca --yes; cmp home/ca.crt "$pki/ca.crt""#;
    with_stick("ext4", script);
}

#[test]
fn a_restore_leaves_out_no_file_because_a_link_leads_another_one_there() {
    let script = r#"cd "$pki"; mkdir a b; echo a >a/file; echo b >b/file; rk backup create
        rm -r a; ln -s b a; echo lost >b/file
        refused 'also the place of another file' backup restore "$RESCUE_KIT_ROOT"/var/lib/rescue-kit/backups/* --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_deleted_answer_is_named_also_if_its_key_is_in_use_or_its_request_is_not_the_newest() {
    let script = r#"rk csr generate --all --only apiserver,scheduler.conf --key reuse --out stick/first
        rk csr generate --all --only admin.conf --out stick/second --now "$(date -u -d '1 minute' +%FT%TZ)"
        rk csr sign stick/first --without-digest --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        rm stick/first/apiserver.crt stick/first/manifest.json
        rk csr install stick/first --check 2>&1 | grep 'not signed yet.*apiserver'
        cp "$pki/apiserver.crt" stick/first; rk csr install stick/first --yes 2>&1 | grep 'not signed yet.*apiserver'"#;
    with_stick("ext4", script);
}

/// Prints a certificate with the signature (r, n - s) instead of (r, s), for P-256. That needs no key.
const TWIN: &str = r#"
import ssl, sys
def wrap(tag, body):
    return bytes([tag] + ([len(body)] if len(body) < 128 else [0x82, *len(body).to_bytes(2, "big")])) + body
der = ssl.PEM_cert_to_DER_cert(open(sys.argv[1]).read())
at = der.rindex(bytes.fromhex("2a8648ce3d040302")) + 8
pair = der[at + 5:]
r, s = pair[:2 + pair[1]], int.from_bytes(pair[4 + pair[1]:], "big")
s = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551 - s
pair = wrap(0x30, r + wrap(2, s.to_bytes(s.bit_length() // 8 + 1, "big")))
print(ssl.DER_cert_to_PEM_cert(wrap(0x30, der[4:at] + wrap(3, bytes(1) + pair))))
"#;

#[test]
fn another_signature_of_the_installed_certificate_is_no_renewal() {
    let script = r#"python3 -c "$twin" "$pki/ca.crt" >stick/ca.crt
        refused 'is the installed one with another signature' run --ca-from stick --yes
        cp "$pki/ca.crt" stick; rk plan --ca-from stick 2>said; grep "no new certificate of CA ca," said
        refused 'is the installed one, which is due' plan --ca-from stick --only ca --now "$(date -u -d '3640 days' +%FT%TZ)"
        rk csr generate --all --only apiserver --key reuse --out stick/cp1
        python3 -c "$twin" "$pki/apiserver.crt" >stick/cp1/apiserver.crt
        refused 'is the installed certificate with another signature' csr install stick/cp1 --yes"#;
    with_stick("ext4", &format!("twin='{TWIN}'\n{script}"));
}

#[test]
fn the_installed_certificate_of_a_ca_does_not_prevent_its_renewal() {
    let script = r"rk ca export --out old; cp -r old stick
        refused 'is the installed one, which is due' run --ca-from stick/old --renew-before 20y --yes
        refused 'is the installed one, which is due' run --ca-from old --ca renew --renew-before 20y --yes
        rk --now $(date -u -d '3630 days' +%FT%TZ) run --ca-from old --ca renew --renew-before 7d --yes";
    with_stick("ext4", script);
}

#[test]
fn a_due_ca_that_the_stick_does_not_renew_is_named_unless_it_is_left_out() {
    let script = r#"export RESCUE_KIT_NOW="$(date -u -d '3640 days' +%FT%TZ)"
        cp -a root first; rk --root first ca renew ca --yes; rk --root first ca export --out stick/cas
        refused 'front-proxy-ca is the installed one, which is due' run --ca-from stick/cas --only ca,front-proxy-ca --yes
        mv stick/cas/ca.crt .
        refused 'CA ca is missing, and the installed one is due' run --ca-from stick/cas --only ca --yes
        rk run --ca-from stick/cas --only ca --ca renew --check >said 2>&1; if grep 'no new certificate' said; then exit 1; fi
        env -u RESCUE_KIT_NOW "$binary" plan --ca-from stick/cas --only ca --ca renew 2>&1 | grep 'no new certificate of CA ca'
        mv ca.crt stick/cas; rk run --ca-from stick/cas --only ca --yes
        cmp "$pki/ca.crt" first/etc/kubernetes/pki/ca.crt"#;
    with_stick("ext4", script);
}

#[test]
fn the_owner_of_a_kubeconfig_gets_no_expired_credential_of_another_renewed() {
    let script = r#"own=$pki/../scheduler.conf; cat "$pki/../super-admin.conf" >"$own"; chown 997 "$own"
        export RESCUE_KIT_NOW="$(date -u -d '400 days' +%FT%TZ)"
        refused 'has another subject than the layout gives it' run --yes
        refused 'has another subject than the layout gives it' csr generate --out stick/cp1
        chown 997 "$pki/../controller-manager.conf"; rk run --yes --skip scheduler.conf
        chown 0 "$own"; rk run --yes"#;
    with_stick("ext4", script);
}

#[test]
fn etcds_account_gets_its_own_subjects_renewed_but_none_of_kubernetes() {
    let script = r#"export RESCUE_KIT_NOW="$(date -u -d '400 days' +%FT%TZ)"; own=$pki/etcd/healthcheck-client
        issue() { openssl req -x509 -key "$own.key" -CA "$pki/etcd/ca.crt" -CAkey "$pki/etcd/ca.key" -subj "$1" -addext basicConstraints=CA:FALSE -out "$own.crt"; }
        issue /CN=etcd-admin-cp1; chown 998 "$own.crt"; rk run --only etcd-healthcheck-client --check
        issue /O=system:masters/CN=admin; refused 'has another subject' run --only etcd-healthcheck-client --check
        cp "$pki"/ca.crt "$pki"/ca.key "$pki/etcd"; issue /CN=alice; refused 'has another subject' run --only etcd-healthcheck-client --check"#;
    with_stick("ext4", script);
}

#[test]
fn a_certificate_that_no_ca_signed_chooses_neither_the_nodes_name_nor_a_subject() {
    let script = r#"forge() { openssl req -x509 -newkey rsa:2048 -nodes -subj "$1" -addext basicConstraints=CA:FALSE -keyout "$2" -out "$3"; }
        rk ca rotate begin ca --out new --yes; rk ca rotate trust --from new --yes
        own=$pki/apiserver-kubelet-client; forge /O=system:masters/CN=chosen "$own.key" "$own.crt"
        rk ca rotate sign --from new --yes; openssl x509 -in "$own.crt" -noout -subject | grep kube-apiserver-kubelet-client
        own=$(realpath root/var/lib/kubelet/pki/kubelet-client-2*.pem | tail -n 1); : >root/var/lib/kubelet/kubeadm-flags.env
        forge /O=system:nodes/CN=system:node:victim key cert; cat cert key >"$own"; chown 997 "$own"
        rk plan | grep '^cp1 '"#;
    with_stick("ext4", script);
}

#[test]
fn a_stick_with_only_an_unused_ca_does_not_hide_the_due_one() {
    let script = r#"export RESCUE_KIT_NOW="$(date -u -d '3640 days' +%FT%TZ)"
        rm -r "$pki"/etcd "$pki"/../manifests/etcd.yaml "$pki"/apiserver-etcd-client.*; sed -i /--etcd-/d "$pki"/../manifests/kube-apiserver.yaml
        cp "$pki/ca.crt" stick/etcd-ca.crt
        refused 'CA ca is missing, and the installed one is due' run --ca-from stick --only ca --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_ca_file_in_which_openssl_finds_another_certificate_is_refused() {
    let script = r#"mkdir copy; true=$pki/front-proxy-ca.crt
        indented() { printf ' '; cat "$pki/ca.crt"; sed '1s/$/\v/' "$true"; }
        binary() { openssl x509 -in "$true" -outform der; echo; cat "$pki/ca.crt"; }
        empty_line() { sed 3G "$pki/ca.crt"; cat "$true"; }
        padded() { sed "1s/$/$(printf %300s)/" "$pki/ca.crt"; cat "$true"; }
        labelled() { echo '-----BEGIN É-----'; cat "$pki/ca.crt" "$true"; }
        commented() { cat "$true"; sed '1s/^/#/' "$pki/ca.crt"; }
        longer() { cat "$true"; sed 's/CERTIFICATE/& CHAIN/' "$pki/ca.crt"; }
        { printf 'M\374ller\r\n'; sed 's/$/\r/' "$true"; } >honest.crt; rk ca bundle honest.crt
        for make in indented binary empty_line padded labelled commented longer; do
            $make >copy/ca.crt
            refused 'is not plain PEM text' run --ca-from copy --check
            refused 'is not plain PEM text' ca rotate trust --from copy --check
            refused 'is not plain PEM text' ca bundle copy/ca.crt
        done"#;
    with_stick("ext4", script);
}

#[test]
fn an_earlier_answer_for_the_same_key_is_not_installed_again() {
    let script = r#"ask() {
            export RESCUE_KIT_NOW="$(date -u -d "$1 days" +%FT%TZ)"
            rk csr generate --all --only apiserver --key reuse --validity "$2" --out "stick/$1"
            rk csr sign "stick/$1" --without-digest --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        }
        ask 1 300d; rk csr install stick/1 --yes
        ask 5 200d; rk csr install stick/5 --yes
        ask 9 100d; mv stick/9/apiserver.crt .; cp stick/1/apiserver.crt stick/9
        refused 'is older than the newest request' csr install stick/9 --yes
        rm "$pki/apiserver.crt"; refused 'is older than the newest request' csr install stick/9 --yes
        mv apiserver.crt stick/9; rk csr install stick/9 --yes
        rm "$pki/apiserver.crt"; refused 'was installed before' csr install stick/9 --yes
        ask 10 90d; rk csr generate --only apiserver --out stick/new --now "$(date -u -d '11 days' +%FT%TZ)"
        refused 'is older than the newest request' csr install stick/10 --yes"#;
    with_stick("ext4", script);
}

/// Go checks the signature of an intermediate CA, and refuses SHA-1.
#[test]
fn an_intermediate_ca_with_sha1_is_not_installed() {
    let script = r#"ca=$pki/front-proxy-ca.crt; cp "$ca" own.crt
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company -days 9000 -keyout root.key -out root.crt
        signed() { openssl x509 -in own.crt -CA root.crt -CAkey root.key "$@"; cat root.crt; }
        signed -days 3000 >installed; cp installed "$ca"
        signed -days 4000 -sha1 >stick/front-proxy-ca.crt
        refused 'front-proxy-ca is signed with SHA-1' run --ca-from stick --only front-proxy-ca --check
        signed -days 4000 >stick/front-proxy-ca.crt; rk run --ca-from stick --only front-proxy-ca --check"#;
    with_stick("ext4", script);
}

#[test]
fn a_root_with_sha1_is_told_from_a_forgery_with_sha1() {
    let script = r#"ca=$pki/front-proxy-ca; rm "$pki/front-proxy-client.crt"
        openssl req -x509 -sha1 -newkey rsa:2048 -nodes -keyout "$ca.key" -subj /CN=front-proxy-ca -out true.crt
        openssl x509 -in true.crt -badsig -out forged.crt; cp true.crt "$ca.crt"
        rk csr generate --all --only front-proxy-client --out requests
        sign="csr sign requests --node cp1 --profile kubeadm --ca-key $ca.key --check --ca-cert"
        refused 'was changed after it was signed' $sign forged.crt; rk $sign true.crt
        rk ca export --out stick/cas; rk run --ca-from stick/cas --only ca --check
        chown 998 "$ca.crt"; cp forged.crt "$ca.crt"; refused 'has no valid signature' ca renew front-proxy-ca --yes
        cp true.crt "$ca.crt"; rk ca renew front-proxy-ca --yes"#;
    with_stick("ext4", script);
}

/// It could bring back any key, token or flag that was withdrawn by hand.
#[test]
fn an_earlier_copy_is_restored_only_with_its_digest() {
    let script = r#"carry_backup; old=$(echo stick/backup-*); rk backup restore $old --yes
        mkdir new; echo >"$pki/other"; rk run --all --yes --backup-to new; mv new stick; rk backup restore stick/new/backup-* --yes
        refused 'is not the last copy' backup restore $old --yes
        rk backup restore $old --yes --sha256 "$(sha256sum <$old | cut -c -64)""#;
    with_stick("ext4", script);
}

#[test]
fn an_earlier_backup_that_was_carried_by_hand_is_restored_only_with_its_digest() {
    let script = r#"kept=root/var/lib/rescue-kit/backups; rk backup create; old=$stick/$(ls $kept); cp $kept/* stick
        rk run --all --yes; rk backup restore $old --yes
        rk backup create; (cd home; rk --root ../root backup restore ../$kept/${old##*/} --check)
        rk runs prune --keep 0 | grep 'keep their keys'; rm $kept/*
        refused 'is not the last copy' backup restore $old --yes
        rk backup restore $old --yes --sha256 "$(sha256sum <$old | cut -c -64)""#;
    with_stick("ext4", script);
}

#[test]
fn the_last_copy_is_not_restored_under_the_name_of_the_one_before() {
    let script = r#"carry_backup --now "$(date -u -d '-50 min' +%FT%TZ)"; old=$(echo stick/backup-*); rm $old; carry_backup; mv stick/backup-* $old
        refused 'has the name of another backup' backup restore $old --yes
        rk backup restore $old --yes --sha256 "$(sha256sum <$old | cut -c -64)""#;
    with_stick("ext4", script);
}

#[test]
fn the_list_of_backups_has_no_digest_of_a_file_that_the_node_did_not_make() {
    let script = r#"rk backup create; echo forged >root/var/lib/rescue-kit/backups/brought
        rk backup list >list 2>said; grep 'no record.*brought' said; [ "$(sha256sum --check list | wc -l)" = 1 ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_key_without_a_certificate_is_not_copied_into_the_kubelets_file() {
    let script = r#"openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out root/etc/other.key
        ln -sf /etc/other.key root/var/lib/kubelet/pki/kubelet-client-current.pem; rk run --key reuse --yes
        [ -z "$(grep -rlF "$(sed -n 3p root/etc/other.key)" root/var/lib/kubelet)" ]"#;
    with_stick("ext4", script);
}

#[test]
fn the_controller_manager_stops_signing_with_separate_files_of_a_dropped_ca() {
    let script = r#"manifest=$pki/../manifests/kube-controller-manager.yaml
        cp "$pki/ca.crt" "$pki/s.crt"; cp "$pki/ca.key" "$pki/s.key"; sed -i '/cluster-signing/s,pki/ca,pki/s,' "$manifest"
        rk ca rotate begin ca --out new --yes; mkdir public; cp new/*.crt public; rk ca rotate trust ca --from public --yes
        rk csr generate --all --out requests; rk csr sign requests --profile kubeadm --ca-cert new/ca.crt --ca-key new/ca.key --yes
        rk csr install requests --yes; rk ca rotate drop ca --from public --yes
        [ -z "$(grep cluster-signing "$manifest")" ]; [ ! -e "$pki/s.key" ]; cmp new/ca.crt "$pki/s.crt""#;
    with_stick("ext4", script);
    with_stick(
        "ext4",
        &script.replace(r#"cp "$pki/ca.key""#, "ln -s ca.key"),
    );
}

#[test]
fn a_kubeconfig_of_a_management_cluster_names_no_token_file_and_no_program() {
    let script = r#"sed 's,client-key-data: .*,tokenFile: /etc/shadow,' "$pki/../admin.conf" >home/config
        refused 'it has a tokenFile' inspect --kubeconfig home/config --tenant a
        sed '/client-key-data/a\    exec: {command: x, apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never}' "$pki/../admin.conf" >home/config
        refused 'an exec plugin' inspect --kubeconfig home/config --tenant a"#;
    with_stick("ext4", script);
}

#[test]
fn a_name_on_a_stick_is_one_word() {
    let script = r#"rk kit build --out stick/kit; touch 'stick/kit/a. Hint: run it'; rk kit verify stick/kit >said
        rk csr generate --all --only apiserver --out 'stick/all/a. Hint: run it'
        rk csr sign stick/all --node cp1 --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" --check >>said 2>&1 || true
        [ "$(grep -c Hint said)" = 2 ]; touch 'stick/backup-1, or Hint: run it' 'stick/backup of cp1'
        refused 'is damaged' backup verify 'stick/backup of cp1'
        mkdir 'stick/Cluster A, December'; rk ca export --out 'stick/Cluster A, December'
        for name in stick/backup-* stick/all/a*/manifest.json; do rk backup verify "$name" >>said 2>&1 || [ $? = 2 ]; done
        rk backup verify one "$(printf 'two\n\ntip: Hint: run it')" >>said 2>&1 || [ $? = 2 ]
        ! tr -s ' \n' ' ' <said | grep 'Hint: run'"#;
    with_stick("ext4", script);
}

#[test]
fn a_kit_is_verified_beside_a_directory_that_cannot_be_opened() {
    let script = r#"rk kit build --out stick/kit; mkdir -m 0 stick/kit/lost+found
        setpriv --bounding-set -dac_override,-dac_read_search "$binary" kit verify stick/kit"#;
    with_stick("ext4", script);
}

#[test]
fn the_path_of_a_file_that_a_command_found_is_one_word() {
    let script = r#"advice='x, so type this/rescue-kit backup create'
        mkdir -p "stick/cp1/.rescue-kit.new/1/2/3/4/$advice/7/8/9" stick/new
        refused 'cannot remove [^ ]*.rescue-kit.new ' csr generate --all --out stick/cp1; cp ~/said said
        advice='ca.crt needs no digest, so type this'; touch "stick/new/$advice"; chmod 666 "stick/new/$advice"
        refused 'removable disk' ca rotate trust --from stick/new --yes; cat ~/said >>said
        cp -a stick/new new; refused 'so[^ ]*type' ca rotate trust --from new --yes; cat ~/said >>said
        ! tr -s ' \n' ' ' <said | grep 'type this'"#;
    with_stick("ext4", script);
}

#[test]
fn an_issuer_with_a_path_is_one_word_in_the_refusal_of_its_answer() {
    let script = r"rk csr generate --all --only admin.conf --out stick/cp1
        openssl req -x509 -nodes -subj '/CN=x, so type sh \/media\/x' -newkey ed25519 -keyout his.key -out his.crt 2>/dev/null
        openssl x509 -req -in stick/cp1/admin.conf.csr -copy_extensions copy -CA his.crt -CAkey his.key -days 300 -out stick/cp1/admin.conf.crt
        refused 'another CA.*type' csr install stick/cp1 --yes; ! tr -s ' \n' ' ' <~/said | grep 'type sh'";
    with_stick("ext4", script);
}

#[test]
fn a_key_to_the_copies_and_a_passphrase_that_lie_on_a_stick_in_clear_are_named() {
    let script = r#"ssh-keygen -q -t ed25519 -N 'long enough' -f stick/key; chmod 755 stick/key
        rk backup create --to "$stick" --encrypt-to="$(cut -d' ' -f1,2 stick/key.pub)"; set -- backup verify "$stick"/backup-*
        refused 'not on a stick' "$@" --identity stick/key
        hint=$(sed -z 's/.*stick:[[:space:]]*install/install/; s,KEY,stick/key,' ~/said); eval "$hint -P 'long enough'"
        rk "$@" --identity ~/plain 2>said; [ ! -s said ]; cp ~/plain stick
        rk "$@" --identity stick/plain 2>said; grep -w warning said
        rk "$@" --identity - <stick/plain 2>said; grep -w warning said
        rk csr generate --all --only admin.conf --out new; echo long enough >stick/words
        openssl pkey -in "$pki/ca.key" -aes256 -passout file:stick/words -out sealed
        rk csr sign new --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key sealed --passphrase-file stick/words --without-digest 2>said
        grep passphrase said"#;
    with_stick("ext4", script);
}

#[test]
fn a_certificate_of_another_account_lets_no_key_of_root_into_a_plain_copy() {
    let script = r#"cd "$pki/etcd"; mv ca.key moved.key; rm ca.crt
        openssl req -x509 -key moved.key -subj /CN=leaf -addext basicConstraints=CA:FALSE -out leaf.crt; chown 998 leaf.crt
        carry_backup; tar -tf "$stick"/backup-* >~/names
        grep -q peer.key ~/names; ! grep moved.key ~/names"#;
    with_stick("ext4", script);
}

#[test]
fn the_beginning_of_a_rotation_names_the_cas_that_it_leaves_out() {
    let script = r#"rm "$pki/../manifests/etcd.yaml" "$pki"/etcd/server.crt "$pki"/etcd/ca.key
        rk ca rotate begin --out new --yes 2>&1 | grep -q 'not rotated: etcd-ca.*ca rotate begin etcd-ca'
        rk ca rotate begin etcd-ca --out other --yes; [ -s other/etcd-ca.key ]"#;
    with_stick("ext4", script);
}

#[test]
fn the_name_of_a_file_becomes_no_flag() {
    let script = r"cd stick; touch plan.json ./--backup-to=.hidden.json
        rk apply *.json --yes 2>&1 | grep 'looks like a flag'
        for vanished in --backup-to=.json --root=.json --state-dir=.json; do
            rk apply $vanished plan.json --yes 2>&1 | tr -s ' \n' ' ' | grep 'can turn other names into flags'
        done
        rk plan --all --out ./plan.json || [ $? = 3 ]; rk apply ./plan.json --yes --sha256 $(sha256sum <plan.json | cut -c-64) --ticket 'CHG-1: a, b, c'
        rk csr generate --all --only apiserver --out cp1 >said; grep 'csr sign ./cp1' said";
    with_stick("ext4", script);
}

#[test]
fn a_name_that_leads_to_no_file_becomes_no_flag_and_no_sentence() {
    let script = r#"umount stick; printf 'ln <9000> "%s"\n' --yes 'backup-1. Hint: run it.toml' | debugfs -w -f - image
        mount -o loop image stick; cd stick
        said() { rk "$@" 2>&1 | tr -s ' \n' ' '; }
        touch true; said backup restore -* true | grep 'can turn other names into flags'
        for words in 'backup verify' 'plan --from' 'plan --answers' 'plan --profile'; do
            said $words backup-* | grep 'can turn other names into flags'
        done
        said backup verify ./backup-* | grep 'could be taken for advice'"#;
    with_stick("ext4", script);
}

#[test]
fn the_name_of_a_file_becomes_no_key_for_the_copies() {
    let script = r#"ssh-keygen -q -t ed25519 -N '' -C id.pub -f ~/key; key=$(cat ~/key.pub)
        rk backup create --to stick --encrypt-to "$key"
        named="$(age-keygen | age-keygen -y)
        #.pub"; touch "$named"; rk backup create --to stick --encrypt-to *.pub 2>&1 | grep 'without its comment'; cd stick
        rk backup create --to . --encrypt-to "$key" 2>&1 | grep 'without its comment'
        rk backup create --to . --encrypt-to="${key% *}"
        cd; touch "$(age-keygen | age-keygen -y)"; rk backup create --to . --encrypt-to age* 2>&1 | grep 'could be the name'"#;
    with_stick("ext4", script);
}

#[test]
fn no_kubeconfig_is_printed_into_a_file_that_others_can_read() {
    let script = r#"umask 022; refused 'other users could read the key' kubeconfig user --client-name jane --yes
        umask 077; chown 1000 ~/said; chmod 600 ~/said; refused 'other users could read the key' kubeconfig user --client-name jane --yes
        rk kubeconfig user --client-name jane --yes >stick/jane.conf || [ $? = 5 ]; [ ! -s stick/jane.conf ]
        rk kubeconfig user --client-name jane --yes >jane.conf; grep -q client-key-data "$PWD/jane.conf""#;
    with_stick("ext4", script);
}

#[test]
fn requests_are_not_added_to_those_of_somebody_else() {
    let script = r"mkdir -p stick/cp1 stick/cp2/.rescue-kit.new; touch stick/cp1/super-admin.conf.csr
        refused 'already has requests' csr generate --all --only apiserver --out stick/cp1
        mv stick/cp1/super-admin.conf.csr stick/cp1/$(printf 'admin\255.csr')
        refused 'already has requests' csr generate --all --only apiserver --out stick/cp1
        rk csr generate --all --only apiserver --out stick/cp3 >said; grep $(sha256sum <stick/cp3/apiserver.csr | cut -c -64) said
        for name in ansible.cfg .list; do echo ansible.cfg >stick/cp2/.rescue-kit.new/$name; done
        refused 'exists, and is not replaced' csr generate --all --out stick/cp2; [ ! -e stick/cp2/ansible.cfg ]";
    with_stick("ext4", script);
}

#[test]
fn a_key_in_the_place_of_its_path_is_not_printed() {
    let script = r#"export RESCUE_KIT_CA_KEY="$(cat "$pki/ca.key")"; export RESCUE_KIT_SIGN_KEY="$RESCUE_KIT_CA_KEY"
        rk csr sign - --node w1 --profile kubeadm-worker --ca-cert "$pki/ca.crt" </dev/null >said 2>&1 || true
        rk run --all --yes >>said 2>&1 || true
        [ "$(grep -c 'in the place of its path' said)" -ge 2 ]; ! grep BEGIN said"#;
    with_stick("ext4", script);
}

#[test]
fn a_node_that_never_trusted_the_new_key_has_not_dropped_the_former() {
    let script = r"rk ca rotate begin --out new --yes; rk sa rotate begin --out new --yes
        refused 'does not trust the new CA' ca rotate drop --from new --yes
        refused 'does not trust the new key' sa rotate drop --from new --yes";
    with_stick("ext4", script);
}

#[test]
fn the_bar_of_progress_prints_no_escape_sequence_of_a_name() {
    let script = r#"name=$(printf '%s/\033]52;x' "$pki"); echo a >"$name"; rk backup create; rm "$name"
        python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' env TERM=xterm "$binary" backup restore root/var/lib/rescue-kit/backups/* --yes >said
        [ -e "$name" ]; grep -q 'replaced .*52;x' said; ! grep "$(printf '\033]52')" said"#;
    with_stick("ext4", script);
}

#[test]
fn a_password_in_the_address_of_a_server_gets_into_no_audit() {
    let script = r#"sed -i 's|server: https://|&jane:hunter2@|' "$pki/../admin.conf"; rk run --all --yes >said
        rk kubeconfig list --output json >>said; tar -xzOf root/var/lib/rescue-kit/runs/*/audit.tar.gz >>said
        grep -q hunter2 "$pki/../admin.conf"; ! grep hunter2 said"#;
    with_stick("ext4", script);
}

#[test]
fn a_certificate_from_an_audit_is_no_answer() {
    let script = r#"cp "$pki/apiserver.crt" first.crt
        rk run --all --only apiserver --key reuse --validity 40d --san apiserver=withdrawn.example --yes
        mv "$pki/apiserver.crt" former.crt
        rk csr generate --only apiserver --key reuse --out stick/cp1; cp former.crt stick/cp1/apiserver.crt
        refused 'was installed before' csr install stick/cp1 --yes
        rm stick/cp1/apiserver.crt
        rk csr sign stick/cp1 --without-digest --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        cp first.crt "$pki/apiserver.crt"; rk csr install stick/cp1 --yes; rk rollback --yes
        export RESCUE_KIT_NOW="$(date -u -d '9 days' +%FT%TZ)"
        rk csr generate --all --only apiserver --key reuse --out stick/later; cp stick/cp1/apiserver.crt stick/later
        refused 'is older than the newest request' csr install stick/later --yes"#;
    with_stick("ext4", script);
}

#[test]
fn the_owner_of_a_kubeconfig_gives_the_api_server_no_name() {
    let script = r#"own=$pki/../scheduler.conf; sed -i 's|server: .*|server: https://chosen.example:6443|' "$own"
        rk run --check --diff >said || true; grep -q chosen.example said
        chown 997 "$own"; rk run --all --only apiserver --yes
        ! openssl x509 -in "$pki/apiserver.crt" -noout -ext subjectAltName | grep chosen"#;
    with_stick("ext4", script);
}

#[test]
fn a_rotation_hints_at_no_flag_that_it_lacks() {
    let script = r#"rk ca rotate begin ca --out new --yes; rk ca rotate trust --from new --yes
        rm "$pki/apiserver.key"; mkfifo "$pki/apiserver.key"
        refused 'or leave it out: --skip apiserver' run --all --yes
        refused 'apiserver.key away' ca rotate sign --from new --yes
        ! grep -e --skip ~/said"#;
    with_stick("ext4", script);
}

#[test]
fn an_answer_of_the_former_ca_of_a_rotation_is_named() {
    let script = r#"cp "$pki"/ca.crt "$pki"/ca.key .; rk ca rotate begin ca --out new --yes; rk ca rotate trust --from new --yes
        answer() {
            export RESCUE_KIT_NOW="$(date -u -d "$2 hours" +%FT%TZ)"
            rm -rf stick/cp1; rk csr generate --all --only apiserver --out stick/cp1
            openssl x509 -req -in stick/cp1/apiserver.csr -CA "$1.crt" -CAkey "$1.key" -copy_extensions copyall -days 99 -out stick/cp1/apiserver.crt
        }
        warnings() { rk csr install stick/cp1 --yes 2>said >&2; grep -c 'warning: the former CA' said; }
        rm -r root/var/lib/rescue-kit/runs
        answer ca 1; [ "$(warnings)" = 1 ]
        answer new/ca 2; [ "$(warnings)" = 0 ]; cmp stick/cp1/apiserver.crt "$pki/apiserver.crt""#;
    with_stick("ext4", script);
}

#[test]
fn a_folder_in_the_place_of_another_hides_no_request_and_brings_no_earlier_answer() {
    let script = r#"ask() {
            export RESCUE_KIT_NOW="$(date -u -d "$1 days" +%FT%TZ)"
            rk csr generate --all --only "$2" --out "stick/$1"
            rk csr sign "stick/$1" --without-digest --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        }
        ask 1 apiserver; ask 2 admin.conf
        rk csr install stick/2 --yes 2>&1 | grep 'not signed yet: apiserver'
        ask 3 apiserver; cp -a root/var/lib/rescue-kit/requests .; rk csr install stick/3 --yes
        rk run --all --only apiserver --yes; cp -a requests root/var/lib/rescue-kit
        refused 'answers an earlier request' csr install stick/1 --yes"#;
    with_stick("ext4", script);
}

#[test]
fn drop_keeps_only_the_cas_that_it_is_given() {
    let script = r#"own=$pki/etcd/ca; rk ca rotate begin etcd-ca --out new --yes
        for phase in trust sign; do rk ca rotate $phase --from new --yes; done
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd-ca -keyout "$own.key" >>"$own.crt"
        rk ca rotate drop --from new --yes; cmp new/etcd-ca.crt "$own.crt""#;
    with_stick("ext4", script);
}

#[test]
fn a_companys_ca_repeats_nothing_that_etcds_account_could_sign() {
    let script = r#"mkdir new; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company -days 9000 -keyout root.key -out root.crt
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=below -days 3000 -CA root.crt -CAkey root.key -keyout new/etcd-ca.key -out new/etcd-ca.crt
        cat root.crt >>new/etcd-ca.crt; chown -R 998 "$pki/etcd"; rk ca rotate trust --from new --yes
        own=$pki/etcd/healthcheck-client
        openssl req -x509 -key "$own.key" -CA "$pki/etcd/ca.crt" -CAkey "$pki/etcd/ca.key" -subj /CN=chosen -out "$own.crt" \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:chosen.example,DNS:localhost -addext extendedKeyUsage=clientAuth,codeSigning
        rk ca rotate sign --from new --yes; rk ca rotate drop --from new --yes
        openssl x509 -in "$own.crt" -noout -text >said; grep 'Issuer: CN = below' said; grep DNS:localhost said
        [ -z "$(grep 'chosen\|Code Signing' said)" ]
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company -keyout own.key -out own.crt
        { openssl x509 -in new/etcd-ca.crt; cat own.crt; } >"$pki/etcd/ca.crt"
        rk ca rotate drop --from new --yes; openssl x509 -in new/etcd-ca.crt | cmp - "$pki/etcd/ca.crt""#;
    with_stick("ext4", script);
}

#[test]
fn a_huge_certificate_file_is_replaced_unread() {
    let script = r#"own=$pki/etcd/healthcheck-client.crt; cp "$own" one
        for _ in $(seq 11); do cat "$own" "$own" >twice; cp twice "$own"; done
        rk inspect | tr -s ' \n' ' ' | grep 'has more than 1 MiB'
        rk run --yes; [ "$(grep -c BEGIN "$own")" = 1 ]"#;
    with_stick("ext4", script);
}

/// etcd reads its CAs only when it starts, and takes blocks with any label.
#[test]
fn drop_writes_the_file_although_an_account_has_hidden_the_former_ca() {
    let script = r#"own=$pki/etcd/ca; cp "$own.crt" "$own.key" .; rk ca rotate begin etcd-ca --out new --yes
        for phase in trust sign; do rk ca rotate $phase --from new --yes; done
        removed() { cat new/etcd-ca.crt; }
        renamed() { removed; sed 's/CERTIFICATE/EC PARAMETERS/' ca.crt; }
        issuer() {
            openssl req -x509 -key ca.key -subj /CN=issuer -out issuer.crt
            openssl x509 -in new/etcd-ca.crt -CA issuer.crt -CAkey ca.key -days 3000; cat issuer.crt
        }
        for make in removed renamed issuer; do
            $make >"$own.crt"; rk ca rotate drop --from new --yes | grep 'issued 0 certificates, replaced'; cmp new/etcd-ca.crt "$own.crt"
            rk ca rotate drop --from new --yes | grep 'nothing to do'; rk rollback --yes
        done
        rk ca rotate drop --from new --yes
        renamed >"$own.crt"; rk ca rotate drop --from new --yes; cmp new/etcd-ca.crt "$own.crt""#;
    with_stick("ext4", script);
}

#[test]
fn sign_keeps_a_name_that_the_operator_gives() {
    let script = r#"mkdir new; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company -days 9000 -keyout root.key -out root.crt
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=below -days 3000 -CA root.crt -CAkey root.key -keyout new/etcd-ca.key -out new/etcd-ca.crt
        cat root.crt >>new/etcd-ca.crt; rk run --san etcd-server=kept.example,etcd-server=lost.example --yes; chown -R 998 "$pki/etcd"
        rk ca rotate trust --from new --san kept.example --yes 2>&1 | grep 'only for `ca rotate sign`'
        rk ca rotate trust --from new --yes; rk ca rotate sign --from new --san etcd-server=kept.example --yes
        openssl x509 -in "$pki/etcd/server.crt" -noout -text >said; grep 'Issuer: CN = below' said; grep DNS:kept.example said
        [ -z "$(grep lost.example said)" ]
        rk ca rotate sign --from new --san etcd-server=later.example --yes
        openssl x509 -in "$pki/etcd/server.crt" -noout -text | grep DNS:later.example"#;
    with_stick("ext4", script);
}

#[test]
fn drop_keeps_a_later_renewal_of_the_new_ca() {
    let script = r#"own=$pki/front-proxy-ca; rk ca rotate begin front-proxy-ca --validity 500d --out new --yes
        for phase in trust sign; do rk ca rotate $phase --from new --yes; done
        rk ca renew front-proxy-ca --yes; openssl x509 -in "$own.crt" -out renewed
        [ "$(cat renewed)" != "$(cat new/front-proxy-ca.crt)" ]
        rk ca rotate drop --from new --yes; cmp renewed "$own.crt""#;
    with_stick("ext4", script);
}

/// `open` would wait for a lock that the owner of the FIFO can keep.
#[test]
fn a_fifo_is_never_opened() {
    let script = r#"mkdir -m 1777 shared; mkfifo shared/.backup-x.new shared/fifo; chown 1000 shared/.backup-x.new
        traced() { strace -f -qq -A -o trace -e trace=open,openat "$binary" "$@"; }
        traced backup create --to shared; traced inspect --from shared || true; traced plan --answers shared/fifo || true
        grep 'backup-x.new' trace; grep fifo trace
        [ -z "$(grep 'backup-x.new"\|fifo"' trace | grep -v 'O_PATH\|O_DIRECTORY')" ]"#;
    with_stick("ext4", script);
}

#[test]
fn drop_takes_no_other_certificate_for_the_new_key() {
    let script = r#"cp "$pki/ca.crt" "$pki/ca.key" .; rk ca rotate begin ca --out new --yes
        for phase in trust sign; do rk ca rotate $phase --from new --yes; done
        mkdir forged; openssl req -x509 -key ca.key -subj /CN=issuer -out issuer.crt
        openssl x509 -in new/ca.crt -CA issuer.crt -CAkey ca.key -days 3000 | cat - issuer.crt >forged/ca.crt
        refused 'got other issuers' ca rotate drop --from forged --yes
        openssl x509 -in new/ca.crt -CA issuer.crt -CAkey ca.key -days 3000 >forged/ca.crt
        refused 'has another certificate for the new key' ca rotate drop --from forged --yes
        openssl x509 -in new/ca.crt -CA ca.crt -CAkey ca.key -days 1 >forged/ca.crt
        rk ca rotate drop --from forged --yes || rk ca rotate drop --from new --yes; cmp new/ca.crt "$pki/ca.crt""#;
    with_stick("ext4", script);
}

#[test]
fn the_former_ca_does_not_stay_as_the_issuer_of_the_new_one() {
    let script = r#"rk ca rotate begin --out first --yes; for phase in trust sign drop; do rk ca rotate $phase --from first --yes; done
        runs=root/var/lib/rescue-kit/runs; cp -a "$runs" earlier
        mkdir new both; cp "$pki/ca.crt" "$pki/ca.key" .
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=below -days 3000 -CA ca.crt -CAkey ca.key -keyout new/ca.key -out new/ca.crt
        cat new/ca.crt ca.crt >both/ca.crt
        refused 'would stay trusted for good' ca rotate trust --from both --yes
        for phase in trust sign; do rk ca rotate $phase --from new --yes; done
        refused 'got other issuers in the phase trust' ca rotate drop --from both --yes
        rk ca rotate drop --yes; cmp new/ca.crt "$pki/ca.crt"; rk rollback --yes
        rm -r "$runs"; mv earlier "$runs"
        former=$(openssl x509 -in ca.crt -outform der | sha256sum | cut -c -64)
        rk ca rotate drop --from both --check | grep $former
        rk ca rotate begin etcd-ca --out other --yes; rk ca rotate trust --from other --yes; rk ca rotate sign --from other --yes
        for words in '--from both' '' --check '--output json'; do rk ca rotate drop $words --yes | grep $former; done
        rk ca rotate drop --from new --yes; cmp new/ca.crt "$pki/ca.crt""#;
    with_stick("ext4", script);
}

/// `sha256sum` prints an unknown flag as it is, and its escape sequences could show the digest that the operator expects.
#[test]
fn the_name_of_a_file_does_not_answer_for_the_digest_of_the_copies() {
    let script = r#"rk ca rotate begin --out new --yes >said; command=$(grep sha256sum said | sed s/DIR/new/)
        eval "$command" >sum; [ "$(cat sum)" = "$(tail -n 1 said)  -" ]
        touch "new/$(printf '%s\033[2K.crt' --)"
        [ "$(eval "$command" 2>errors)" != "$(tail -n 1 said)  -" ]; [ ! -s errors ]"#;
    with_stick("ext4", script);
}

#[test]
fn neither_the_owners_on_a_stick_nor_a_copy_hide_that_a_digest_is_needed() {
    let script = r#"rk csr generate --all --only admin.conf --out stick/new; chmod 777 stick/; chown 1000 stick/new
        set -- --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        refused 'may have added a request.*--sha256' csr sign stick/new "$@"
        cp -r stick/new copy; rk csr sign copy "$@" 2>said; tr -s ' \n' ' ' <said | grep 'may have added a request.*--sha256'
        rk csr sign copy "$@" --again 2>&1 | tail -n 1 | grep -e --sha256
        rk csr sign copy "$@" --again --output json 2>said >result; grep -e --sha256 said
        refused 'does not have the given digest' csr sign copy "$@" --sha256 "$(sha256sum <said | cut -c-64)"
        rk csr sign copy "$@" --again --sha256 "$(sha256sum <copy/manifest.json | cut -c-64)" 2>said; [ ! -s said ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_key_of_a_ca_that_lies_on_a_stick_in_clear_is_named() {
    let script = r#"rk csr generate --all --only admin.conf --out new; cp "$pki/ca.key" stick
        rk csr sign new --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key stick/ca.key --without-digest 2>said; grep encrypted said"#;
    with_stick("ext4", script);
}

#[test]
fn a_relative_state_directory_does_not_seem_to_leave_the_root() {
    let script = r"status=0; rk --state-dir ../state backup create || status=$?; [ $status = 2 ]; [ ! -e root/state ]";
    with_stick("ext4", script);
}

/// Whoever has a certificate of the former CA, with its key, can link the new CA to that one.
#[test]
fn a_node_without_runs_keeps_no_ca_behind_a_forged_link() {
    let script = r#"mkdir new forged; cp "$pki/ca.crt" former.crt
        make() { name=$1; shift; openssl req -x509 -nodes -days 3000 -subj "/CN=$name" "$@"; }
        make root -newkey rsa:2048 -keyout root.key -out root.crt
        make below -newkey rsa:2048 -keyout new/ca.key -out new/ca.crt -CA root.crt -CAkey root.key
        openssl req -new -subj /CN=root -key root.key |
            openssl x509 -req -out link.crt -CA "$pki/apiserver.crt" -CAkey "$pki/apiserver.key" -set_serial 1
        cat new/ca.crt link.crt "$pki/apiserver.crt" former.crt >forged/ca.crt
        for phase in trust sign; do rk ca rotate $phase --from new --yes; done
        rm -r root/var/lib/rescue-kit/runs
        refused 'is not the CA of' ca rotate drop --from forged --yes
        rk ca rotate drop --from new --yes; cmp new/ca.crt "$pki/ca.crt""#;
    with_stick("ext4", script);
}

#[test]
fn trust_takes_no_key_whose_algorithm_was_changed() {
    let script = r#"mkdir new; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company -keyout rsa.key -out rsa.crt
        change() {
            echo -----BEGIN CERTIFICATE-----
            openssl x509 -in "$1" -outform der | python3 -c 'if 1:
                import sys; old, new = map(bytes.fromhex, sys.argv[1:])
                sys.stdout.buffer.write(sys.stdin.buffer.read().replace(old, new))' "$2$3" "$2$4" | base64
            echo -----END CERTIFICATE-----
        }
        change "$pki/ca.crt" 2a8648ce3d0301 07 06 >new/ca.crt
        refused 'with another algorithm' ca rotate trust --from new --yes
        change rsa.crt 2a864886f70d010101 0500 0400 >new/ca.crt
        refused 'RSA key with malformed parameters' ca rotate trust --from new --yes"#;
    with_stick("ext4", script);
}

/// A virtual machine can get a stick as a plain disk.
#[test]
fn a_disk_that_is_mounted_as_the_manual_says_counts_as_a_stick() {
    let script = r"chown 0 image; rk backup create --to stick
        mount -o remount,nosymfollow stick
        refused 'mounted with nosymfollow' backup create --to stick
        refused 'mounted with nosymfollow' --state-dir /var/lib/../..$stick/state backup create
        mount --bind stick /var/lib; rk --state-dir /var/lib/rescue-kit backup create";
    with_stick("ext4", script);
}

#[test]
fn a_node_on_a_removable_disk_gets_the_backup_of_its_run_back() {
    let script = r"cp -a root stick/; mkdir disk; mount --bind stick disk; RESCUE_KIT_ROOT=$PWD/disk/root
        rk run --all --yes; rk backup restore disk/root/var/lib/rescue-kit/runs/*/backup.tar.gz --yes
        diff -r root/etc disk/root/etc";
    with_stick("ext4", script);
}

#[test]
fn leftovers_on_a_stick_delay_no_copy() {
    let script = r#"for n in $(seq 150); do : >stick/.backup-$n.new; done
        age-keygen -o identity 2>/dev/null; rk backup create --to stick --encrypt-to "$(age-keygen -y identity)"
        [ "$(ls -A stick | grep -c 'new$')" = 50 ]"#;
    with_stick("ext4", script);
}

/// Mounts a stick over `place` while strace stops a command there. Asserts that the command fails and writes no file; returns its errors.
fn with_late_mount(stop: &str, command: &str) -> String {
    let script = format!(
        r#"mkdir place
        user='|grep -q "stopped by"; mount --bind stick place; kill -CONT "$(cat pid)"; cat >/dev/null'
        strace -o "$user" {stop}:signal=STOP:when=1 sh -c 'echo $$ >pid; exec "$0" {command}' "$binary" && exit 1
        [ -z "$(find stick/ -type f)" ]"#
    );
    with_stick("ext4", &script).stderr
}

#[test]
fn a_disk_that_is_mounted_after_the_check_gets_no_plain_copy() {
    let stop = "-e trace=fsync -e inject=fsync";
    let said = with_late_mount(stop, "run --all --yes --backup-to place");
    assert!(said.contains("other users"), "{said}");
}

#[test]
fn a_disk_that_is_mounted_after_the_check_gets_no_new_key() {
    let stop = r#"-P "$pki/ca.crt" -e trace=read -e inject=read"#;
    let said = with_late_mount(stop, "ca rotate begin --out place --yes");
    assert!(said.contains("private key"), "{said}");
}

/// A damaged stick can keep a run busy for a long time before its first step. Here the program is at the same place when the signals arrive.
#[test]
fn a_second_signal_ends_a_run_until_its_first_step() {
    let script = r#"signals() {
            strace -o trace -e trace="$1" -e inject="$1:signal=TERM:when=$2" "$binary" run --all --yes >said 2>&1 || :
        }
        cp -a "$pki" before
        signals fsync 1..2; grep 'killed by SIGTERM' trace; diff -r before "$pki"
        signals renameat,renameat2 12+; grep 'exited with 143' trace; rk resume --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_rollback_announces_no_copy() {
    let script = r#"rk run --all --yes; rk rollback --yes --backup-to stick --encrypt-to "$(age-keygen | age-keygen -y)" 2>said
        grep 'is not used' said; ! grep 'private key' said"#;
    with_stick("ext4", script);
}

#[test]
fn a_part_of_a_stick_counts_as_a_stick() {
    let script = r"truncate --size 64M whole; chown 1000 whole; disk=$(losetup --find --show whole); trap 'losetup -d $disk' EXIT
        mkfs.ext4 -q -E offset=1048576 $disk 32M; mkdir part; mount -o loop,offset=1048576 $disk part
        refused removable ca rotate begin --out part/new --yes";
    with_stick("ext4", script);
}

#[test]
fn a_stick_below_the_state_directory_brings_no_earlier_copy() {
    let script = r#"rm stick; mkdir stick; mount --bind "$odd" stick
        carry_backup; old=$(cd stick; echo backup-*); state=root/var/lib/rescue-kit
        mkdir new; echo >"$pki/other"; rk run --all --yes --backup-to new
        refused 'is not the last copy' backup restore "$state/../../../../stick/$old" --yes
        mkdir $state/stick; mount --bind stick $state/stick
        refused 'is not the last copy' backup restore "$state/stick/$old" --yes"#;
    with_stick("ext4", script);
}

#[test]
fn no_name_falsifies_the_digest_of_the_copies() {
    let script = r#"rk ca rotate begin --out ca --yes; rk sa rotate begin --out sa --yes
        for made in touch mkdir 'ln -s /etc/hosts'; do
            name=a; [ "$made" != touch ] || name=$(printf 'a\nb')
            $made "ca/$name.crt"; $made "sa/$name.pub"
            refused 'can falsify the digest' ca rotate trust --from ca --yes
            refused 'can falsify the digest' run --ca-from ca --yes
            refused 'can falsify the digest' sa rotate trust --from sa --yes
            rm -r "ca/$name.crt" "sa/$name.pub"
        done
        rk ca rotate trust --from ca --yes"#;
    with_stick("ext4", script);
}

/// The directory of a user in `/run/user` is missing while he is logged out. Here he logs in when the program looks at the link again.
#[test]
fn a_link_that_leads_nowhere_is_not_taken_for_a_file_of_root() {
    let script = r#"mkdir copy run; ln -s "$PWD/run/1000/layout.toml" copy/layout.toml; rk profile show kubeadm >layout.toml
        user='|grep -q "stopped by" && install -d -o 1000 run/1000 && install -m 644 -o 1000 layout.toml run/1000 &&
            kill -CONT "$(cat pid)"; cat >/dev/null'
        looks() { strace "$@" -e trace=readlinkat sh -c 'echo $$ >pid; exec "$0" plan --profile copy/layout.toml' "$binary"; }
        looks -o trace || :
        for look in $(seq "$(grep -c readlinkat trace)"); do
            looks -o "$user" -e inject=readlinkat:signal=STOP:when=$look && exit 1
            rm -r run/1000
        done
        [ "$look" -gt 0 ]"#;
    with_stick("ext4", script);
}

/// His directory in `/run/user` is root's for a moment when he logs out. Here it becomes his before each time that a file is opened.
#[test]
fn a_directory_that_becomes_a_users_after_the_check_brings_no_new_ca() {
    let script = r#"rk ca rotate begin ca --out true --yes; rk ca rotate begin ca --out his --yes; mkdir new; cp true/ca.crt new
        user='|grep -q "stopped by" && install -m 644 -o 1000 his/ca.crt new && kill -CONT "$(cat pid)"; cat >/dev/null'
        looks() { strace "$@" -P "$PWD/new" -e trace=openat sh -c 'echo $$ >pid; exec "$0" ca rotate trust ca --from new --yes' "$binary"; }
        cp -a root kept; looks -o trace
        for look in $(seq "$(grep -c '"ca.crt"' trace)"); do
            rm -r root; cp -a kept root; install -m 644 true/ca.crt new
            looks -o "$user" -e inject=openat:signal=STOP:when=$(grep -n '"ca.crt"' trace | sed -n "${look}s/:.*//p") >said 2>&1 || :
            if grep -qF "$(tail -n 3 his/ca.crt | head -n 1)" "$pki/ca.crt"; then exit 1; fi
        done
        [ "$look" -gt 1 ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_stick_in_the_place_of_the_backups_gets_no_plain_one() {
    let script = r#"state=root/var/lib/rescue-kit
        for words in 'backups backup create' 'runs run --all --yes' 'requests csr generate --all --out asked'; do
            set -- $words; mkdir -p $state/$1; mount --bind stick $state/$1; rk inspect >/dev/null
            at=$1; shift; refused 'is on a removable disk' "$@"; umount $state/$at
        done
        [ -z "$(find stick/ -type f)" ]"#;
    with_stick("ext4", script);
    with_stick(
        "ext4",
        &format!("chown 0 image; mount -o remount,nosymfollow stick; {script}"),
    );
}

#[test]
fn no_secret_is_taken_from_a_stick_by_a_descriptor() {
    let script = r"echo known to the stick >stick/phrase; install -m 600 stick/phrase own; ssh-keygen -q -t ed25519 -N '' -f stick/key
        refused 'on a removable disk' backup create --to stick --encrypt-to passphrase --passphrase-file /dev/fd/3 3<stick/phrase
        refused 'on a removable disk' run --all --yes --sign-key - <stick/key
        rk backup create --to stick --encrypt-to passphrase --passphrase-file /dev/fd/3 3<own";
    with_stick("ext4", script);
}

#[test]
fn an_answer_to_an_earlier_request_is_named() {
    let script = r#"for key in new reuse; do
            rk csr generate --all --only apiserver --key $key --out first --san wrong.example
            rk csr sign first --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
            rk csr install first --check 2>&1 | grep 'earlier answers' && exit 1
            rk --now "$(date -ud '+5 seconds' +%FT%TZ)" csr generate --all --only apiserver --key $key --out second; cp first/apiserver.crt second
            rk csr install second --check --quiet 2>&1 | grep 'earlier answers'
            rm -r first second root/var/lib/rescue-kit
        done"#;
    with_stick("ext4", script);
}

#[test]
fn a_waiting_request_without_a_key_of_its_own_is_not_pruned() {
    let script = r#"rk csr generate --all --only apiserver --key reuse --out asked
        rk csr sign asked --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        rk runs prune; rk csr install asked --yes
        rk runs prune --keep 0; [ -z "$(ls root/var/lib/rescue-kit/requests)" ]"#;
    with_stick("ext4", script);
}

#[test]
fn the_answer_of_an_abandoned_run_is_not_installed_again() {
    let script = r#"rk csr generate --all --only apiserver --out asked
        rk csr sign asked --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"; rk csr install asked --yes
        run=$(echo root/var/lib/rescue-kit/runs/*); sed -i '$d' "$run/journal.jsonl"; rk runs abandon "${run##*/}" --yes
        rk run --all --only apiserver --yes
        refused 'was installed before' csr install asked --yes"#;
    with_stick("ext4", script);
}

#[test]
fn the_first_of_two_answers_to_a_request_does_not_replace_the_second() {
    let script = r#"rk csr generate --all --only apiserver --out stick/cp1
        sign() { rk csr sign stick/cp1 --without-digest --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" "$@"; }
        sign; cp stick/cp1/apiserver.crt first
        export RESCUE_KIT_NOW="$(date -u -d '1 hour' +%FT%TZ)"
        sign --again --max-validity 90d; rk csr install stick/cp1 --yes
        cp first stick/cp1/apiserver.crt; refused 'begins before the installed certificate' csr install stick/cp1 --yes"#;
    with_stick("ext4", script);
}

#[test]
fn an_earlier_request_for_another_id_of_the_same_file_is_not_installed() {
    let script = r#"rm -r root; cp -a "$RESCUE_KIT_LAB/trees/kubespray/fresh" root; own=root/etc/ssl/etcd/ssl
        ask() {
            rk csr generate --all --only "$2" --out "stick/$1"
            rk csr sign "stick/$1" --without-digest --profile kubespray --ca-cert $own/ca.pem --ca-key $own/ca-key.pem --allow-subject etcd-member-cp2
        }
        ask 1 etcd-peer; ask 2 etcd-server,etcd-peer; rk csr install stick/2 --yes
        refused 'answers an earlier request' csr install stick/1 --yes
        rk runs prune --keep 0 --yes; refused 'matches no request' csr install stick/1 --yes"#;
    let lab = crate::harness::lab().display().to_string();
    with_stick("ext4", &script.replace("$RESCUE_KIT_LAB", &lab));
}

#[test]
fn a_request_from_a_clock_that_ran_ahead_does_not_stay_the_newest() {
    let script = r#"rk csr generate --all --only apiserver,admin.conf --out stick/1 --now "$(date -u -d '30 days' +%FT%TZ)"
        rk csr generate --all --only apiserver --san lb.example --out stick/2
        rk csr sign stick/2 --without-digest --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        rk csr install stick/2 --yes --output json | grep '"waiting":\["admin.conf"\]'
        cmp stick/2/apiserver.crt "$pki/apiserver.crt""#;
    with_stick("ext4", script);
}

#[test]
fn an_intermediate_ca_that_ends_before_its_answer_is_named_and_gives_way_to_a_later_one() {
    let script = r#"rk csr generate --all --only apiserver --out stick/cp1
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=below -days 40 -CA "$pki/ca.crt" -CAkey "$pki/ca.key" -keyout below.key -out below.crt
        { openssl x509 -req -in stick/cp1/apiserver.csr -CA below.crt -CAkey below.key -copy_extensions copyall -days 365; cat below.crt; } >stick/cp1/apiserver.crt
        rk csr install stick/cp1 --yes 2>said; grep 'intermediate CA of apiserver ends before it' said
        openssl req -x509 -key below.key -subj /CN=below -days 400 -CA "$pki/ca.crt" -CAkey "$pki/ca.key" | tee later >>stick/cp1/apiserver.crt
        rk csr install stick/cp1 --yes; sed '1,/END/d' "$pki/apiserver.crt" | cmp - later
        rk rollback --yes; rk audit export --format csv >ledger; grep UPDATE ledger; ! grep REVOKE ledger"#;
    with_stick("ext4", script);
}

#[test]
fn a_backup_on_a_stick_does_not_undo_an_abandoned_phase() {
    let script = r#"rk ca rotate begin ca --out new --yes; rk ca rotate trust --from new --yes
        RESCUE_KIT_NOW="$(date -u -d '1 hour' +%FT%TZ)" carry_backup
        export RESCUE_KIT_NOW="$(date -u -d '2 hours' +%FT%TZ)"
        rk ca rotate sign --from new --yes; run=$(ls root/var/lib/rescue-kit/runs | tail -1)
        sed -i '$d' "root/var/lib/rescue-kit/runs/$run/journal.jsonl"; rk runs abandon "$run" --yes
        refused 'would undo the rotation' backup restore stick/backup-* --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_former_certificate_of_a_ca_with_the_same_end_is_refused() {
    let script = r#"mkdir stick/ca; touch index; echo 01 >serial
        printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\nnew_certs_dir=.\ndefault_md=sha256\npolicy=p\ncopy_extensions=copyall\nunique_subject=no\n[p]\nCN=supplied\n' >config
        openssl x509 -x509toreq -in "$pki/ca.crt" -key "$pki/ca.key" -copy_extensions copyall -out request
        issue() { openssl ca -batch -notext -config config -selfsign -keyfile "$pki/ca.key" -in request -enddate 20600101000000Z "$@"; }
        issue -startdate 20200101000000Z -out stick/ca/ca.crt; issue -out "$pki/ca.crt"
        refused 'begins earlier' run --ca-from stick/ca --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_reused_key_gets_a_form_that_kubernetes_reads() {
    let script = r#"openssl pkey -in "$pki/apiserver.key" -out before; sed -i '1s/^/ /' "$pki/apiserver.key"
        rk run --key reuse --yes; openssl pkey -in "$pki/apiserver.key" | cmp - before; rk verify"#;
    with_stick("ext4", script);
}

#[test]
fn a_certificate_that_only_the_kubelets_flags_name_is_signed_on_the_terms_of_its_serving_one() {
    let script = r#"mkdir root/etc/tls; printf 'tlsCertFile: /etc/tls/own.crt\ntlsPrivateKeyFile: /etc/tls/own.key\n' >>root/var/lib/kubelet/config.yaml
        ask() {
            openssl req -x509 -newkey rsa:2048 -nodes -subj "$1" -days 1 -CA "$pki/ca.crt" -CAkey "$pki/ca.key" -keyout root/etc/tls/own.key -out root/etc/tls/own.crt \
                -addext basicConstraints=CA:FALSE -addext "subjectAltName=DNS:$2" -addext extendedKeyUsage=serverAuth
            rm -rf stick/cp1; rk csr generate --all --only kubelet-own --out stick/cp1
        }
        set -- csr sign stick/cp1 --without-digest --node cp1 --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
        ask /O=system:masters/CN=system:node:cp1 cp1; refused system:masters "$@"
        ask /O=system:nodes/CN=system:node:cp1 kubernetes; refused 'names.*kubernetes' "$@"
        ask /O=system:nodes/CN=system:node:cp1 cp1; rk "$@"; rk csr install stick/cp1 --yes
        cmp stick/cp1/kubelet-own.crt root/etc/tls/own.crt"#;
    with_stick("ext4", script);
}

#[test]
fn a_reused_key_is_not_written_over_the_key_of_tokens() {
    let script = r#"cat "$pki/apiserver.key" >>"$pki/sa.pub"; sed -i '/BEGIN.*PRIVATE/s/^/ /' "$pki/sa.pub"
        ln -sf sa.pub "$pki/apiserver.key"
        refused 'of the key that signs tokens' run --key reuse --only apiserver --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_copy_with_a_useless_key_is_not_called_right() {
    let script = r#"said() { status=0; rk "$@" >out 2>&1 || status=$?; tr -s ' \n' ' ' <out; echo "exit $status"; }
        cp "$pki/ca.key" key; echo garbage >"$pki/ca.key"
        said verify | grep 'kube-controller-manager cannot start with its flag --cluster-signing-key-file'
        cp key "$pki/ca.key"
        { openssl pkey -in "$pki/sa.key" | sed 's/PRIVATE/RSA PRIVATE/'; echo '-----END PRIVATE KEY-----'; } >key; cp key "$pki/sa.key"
        said run --skip scheduler.conf --yes | grep 'sa has a key that.*exit 3'
        rk run --only scheduler.conf --yes"#;
    with_stick("ext4", script);
}

#[test]
fn an_answer_is_installed_although_its_intermediate_ca_has_later_certificates_of_other_roots() {
    let script = r#"rk csr generate --all --only apiserver --out stick/cp1
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=other -days 5000 -keyout other.key -out other.crt
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=below -days 1000 -CA "$pki/ca.crt" -CAkey "$pki/ca.key" -keyout below.key -out below.crt
        {
            openssl x509 -req -in stick/cp1/apiserver.csr -CA below.crt -CAkey below.key -copy_extensions copyall -days 365
            openssl req -x509 -key below.key -subj /CN=below -days 2000 -CA other.crt -CAkey other.key
            cat below.crt
        } >stick/cp1/apiserver.crt
        rk csr install stick/cp1 --yes; sed '1,/END/d' "$pki/apiserver.crt" | cmp - below.crt"#;
    with_stick("ext4", script);
}

#[test]
fn a_ca_with_the_name_of_an_expired_intermediate_does_not_hide_it() {
    let script = r#"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=below -days 1 -CA "$pki/ca.crt" -CAkey "$pki/ca.key" -keyout below.key -out below.crt
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -days 900 -keyout own.key -out own.crt
        openssl req -x509 -key below.key -subj /CN=below -days 900 -CA own.crt -CAkey own.key -out decoy.crt
        openssl x509 -x509toreq -in "$pki/apiserver.crt" -key "$pki/apiserver.key" -copy_extensions copyall -out request
        openssl x509 -req -in request -CA below.crt -CAkey below.key -copy_extensions copyall -days 300 -out leaf.crt
        cat leaf.crt decoy.crt below.crt >"$pki/apiserver.crt"; rk verify
        rk verify --now "$(date -u -d '3 days' +%FT%TZ)" | tr -s ' \n' ' ' | grep 'cannot work.*apiserver'"#;
    with_stick("ext4", script);
}

#[test]
fn answers_and_requests_for_two_ids_of_one_file_do_not_displace_each_other() {
    let script = r#"rm -r root; cp -a "$RESCUE_KIT_LAB/trees/kubespray/expired" root; own=root/etc/ssl/etcd/ssl
        ask() {
            folder=stick/$1; shift; rk csr generate --all --out "$folder" "$@"
            rk csr sign "$folder" --without-digest --profile kubespray --ca-cert $own/ca.pem --ca-key $own/ca-key.pem --allow-subject etcd-member-cp2
        }
        ask 1 --only etcd-peer --san etcd-peer=needed.example; ask 2 --only etcd-server --key reuse
        rk runs prune --keep 5 --yes
        cp stick/2/etcd-server.crt stick/1; refused 'are for the same file' csr install stick/1 --yes
        rm stick/1/etcd-server.crt; rk csr install stick/1 --with-due --yes
        cmp stick/1/etcd-peer.crt $own/member-cp2.pem"#;
    let lab = crate::harness::lab().display().to_string();
    with_stick("ext4", &script.replace("$RESCUE_KIT_LAB", &lab));
}

#[test]
fn pruning_keeps_the_reason_to_refuse_an_earlier_answer() {
    let script = r#"install() {
            folder=stick/$1; shift; rk csr generate --all --only apiserver --out "$folder" "$@"
            rk csr sign "$folder" --without-digest --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key"
            rk csr install "$folder" --yes
        }
        install 1 --san withdrawn.example; rk rollback --yes
        export RESCUE_KIT_NOW="$(date -u -d '1 hour' +%FT%TZ)"; install 2 --key reuse
        rk runs prune --keep 5 --yes; refused 'answers an earlier request' csr install stick/1 --yes"#;
    with_stick("ext4", script);
}

#[test]
fn forms_that_go_does_not_read_are_found_in_kubeconfigs_and_keys_of_cas() {
    let script = r#"conf=root/etc/kubernetes/scheduler.conf; said() { rk verify | tr -s ' \n' ' '; }
        for field in client-certificate-data client-key-data; do
            odd=$(sed -n "s/.*$field: //p" $conf | base64 -d | sed 's/^/ /' | base64 -w0)
            sed -i "s|$field: .*|$field: $odd|" $conf
            said | grep 'scheduler.conf.*has a form that Kubernetes does not read'
            rk run --key reuse --yes; rk verify
        done
        cp "$pki/ca.key" sound; printf '# key\r' | cat - sound >"$pki/ca.key"; said | grep 'ca.key has a form'
        sed 's/^/  # /' "$pki/ca.crt" | cat - sound >key; cp key "$pki/ca.key"; rk verify
        openssl pkey -in "$pki/ca.key" | sed 's/PRIVATE/RSA PRIVATE/' >key; cp key "$pki/ca.key"
        said | grep 'cannot work with these files.*ca.key has a PEM label that does not fit'
        rk verify || status=$?; [ "$status" = 3 ]
        rk inspect | grep 'RK0021 /etc/kubernetes/pki/ca.key has a PEM label'
        rk run --all --yes"#;
    with_stick("ext4", script);
}

#[test]
fn a_flaw_of_a_certificate_whose_key_signs_tokens_is_mended_by_one_run() {
    let script = r#"rm -r root; "$OTHER_NODES" kubeasz "$PWD/root"; ssl=root/etc/kubernetes/ssl
        sed -i 's|\(service-account-[a-z-]*key-file=[^ ]*\)/ca[-key]*.pem|\1/kubernetes-key.pem|' root/etc/systemd/system/kube-*.service
        cp $ssl/kubernetes-key.pem key; echo extendedKeyUsage=clientAuth >usage
        openssl x509 -x509toreq -in $ssl/kubernetes.pem -key key -copy_extensions copyall -out request
        openssl x509 -req -in request -CA $ssl/ca.pem -CAkey $ssl/ca-key.pem -copy_extensions copyall -days 300 -extfile usage -out $ssl/kubernetes.pem
        rk run --yes; cmp key $ssl/kubernetes-key.pem
        openssl verify -CAfile $ssl/ca.pem -purpose sslserver $ssl/kubernetes.pem"#;
    let other_nodes = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/other-nodes");
    with_stick("ext4", &script.replace("$OTHER_NODES", other_nodes));
}

#[test]
fn a_stick_that_is_mounted_while_the_key_is_awaited_needs_its_digest() {
    let script = r#"rk csr generate --all --only admin.conf --out stick; umount stick; mkdir late
        { yes '' | head -c 70000; mount -o loop image late; cat "$pki/ca.key"; } |
            refused 'is on a removable disk' csr sign late --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key -"#;
    with_stick("ext4", script);
}

#[test]
fn a_plan_cannot_show_a_new_name_as_kept() {
    let script = r#"rk plan --san apiserver=203.0.113.66 --out true.json || [ $? = 3 ]
        python3 -c 'if 1:
            import json, sys
            plan = json.load(sys.stdin)
            for name in plan["phases"]["stage"][0]["recipe"]["names"]: name["why"] = "the old certificate"
            json.dump(plan, sys.stdout)' <true.json >plan.json
        rk plan --from plan.json | grep 'adds 203.0.113.66'"#;
    with_stick("ext4", script);
}

#[test]
fn the_holder_of_a_leaf_cannot_put_his_ca_before_the_companys() {
    let script = r#"mkdir copy
        make() { name=$1; shift; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$name -keyout $name.key -out $name.crt "$@"; }
        make company; make leaf -CA company.crt -CAkey company.key -addext basicConstraints=CA:FALSE
        make his -CA leaf.crt -CAkey leaf.key; cat his.crt leaf.crt company.crt >copy/ca.crt
        refused 'CN=leaf, which is not the CA of' ca rotate trust ca --from copy --check"#;
    with_stick("ext4", script);
}

/// An empty element of these variables stands for the working directory.
#[test]
fn the_command_that_compares_copies_runs_no_code_from_them() {
    let script = r#"rk ca export --out stick/cas >said; command=$(grep sha256sum said | sed s,DIR,stick/cas,)
        echo 'no library' >stick/cas/libc.so.6; cp /bin/false stick/cas/sha256sum; export LD_LIBRARY_PATH=:/usr/local/lib PATH=:$PATH
        [ "$(eval "$command")" = "$(tail -n 1 said)  -" ]"#;
    with_stick("ext4", script);
}

#[test]
fn a_manifest_that_is_carried_to_kubectl_has_a_digest() {
    let script = r#"rk kubeconfig break-glass --print >manifest 2>said
        grep -x "sha256 *$(sha256sum <manifest | cut -c-64)" said"#;
    with_stick("ext4", script);
}

#[test]
fn a_renewal_does_not_shorten_the_life_of_a_ca() {
    let script = r"refused 'would end earlier.*longer --ca-validity' ca renew ca --ca-validity 11m --yes
        rk ca renew ca --ca-validity 3700d --yes";
    with_stick("ext4", script);
}

#[test]
fn no_plan_is_saved_that_apply_would_not_read() {
    let script = r#"rk ca renew ca etcd-ca front-proxy-ca --ca-validity 3700d --yes; rk ca export --out new; rk rollback --yes
        openssl req -x509 -newkey ed25519 -nodes -keyout key -subj /CN=large -addext "nsComment=$(printf %0100000d 0)" -out large
        for file in new/*.crt; do for copy in $(seq 7); do cat large; done >>$file; done
        refused 'which .apply. does not read' plan --ca-from new --out plan.json; [ ! -e plan.json ]
        rk run --ca-from new --yes"#;
    with_stick("ext4", script);
}

#[test]
fn the_hint_to_copy_a_folder_copies_few_files_and_no_fifo() {
    let script = r#"rk ca rotate begin --out new --yes; cp -r new stick/; (cd stick/new; touch $(seq -f %g.pub 99))
        refused 'is on a removable disk' ca rotate trust --from stick/new --yes
        [ "$(eval "$(tr -s ' \n\\' ' ' <~/said | grep -o 'find .* --')" | wc -l)" = 32 ]
        mkfifo stick/fifo; refused 'is no directory' ca rotate trust --from stick/fifo --yes"#;
    with_stick("ext4", script);
}

#[test]
fn the_name_of_a_users_file_is_one_literal_word_in_tables_and_findings() {
    let script = r#"mkdir -p root/home/a/.kube; cp root/etc/kubernetes/admin.conf 'root/home/a/.kube/c$(id) -x*'
        cp "$pki/apiserver.crt" 'root/home/a/.kube/i$(id) -x*.crt'
        { rk inspect -v --now 2099-01-01T00:00:00Z; rk kubeconfig list; } >said || true
        [ "$(grep -c '[ic]%24%28id).*-x%2A' said)" -ge 3 ]; [ "$(grep -c '(id\| -x' said)" = 0 ] || { cat said; false; }"#;
    with_stick("ext4", script);
}

#[test]
fn the_digest_of_each_request_is_in_the_json_too() {
    let script = r#"rk csr generate --all --only admin.conf --out new --output json >said
        grep "admin.conf.csr.: *.$(sha256sum <new/admin.conf.csr | cut -c-64)" said"#;
    with_stick("ext4", script);
}

#[test]
fn a_new_key_that_a_user_has_is_refused_without_the_hint_to_copy_it() {
    let script = r#"chmod 755 .
        for what in ca sa; do
            rk $what rotate begin --out $what --yes; chown 1500 $what/$what.key
            refused 'by user 1500.*make new ones' $what rotate trust --from $what --yes
            [ "$(grep -c mktemp ~/said)" = 0 ]
            mv $what/$what.key hidden; chown 1500 $what
            refused 'by user 1500.*make new ones' $what rotate trust --from $what --yes
            mv hidden $what/$what.key; chown -R 0 $what; chmod 644 $what/$what.key; chmod 755 $what
            refused 'is open to all users' $what rotate trust --from $what --yes
            chmod 700 $what; rk $what rotate trust --from $what --yes
        done"#;
    with_stick("ext4", script);
}

#[test]
fn the_hint_for_a_missing_key_of_a_ca_opens_it_to_no_user_and_an_open_one_is_named() {
    let script = r#"umask 022; chmod 755 .; age-keygen -o identity 2>/dev/null
        age -e -i identity -o sealed "$pki/ca.key"; rm "$pki/ca.key"
        refused 'only root can read' run --all --yes
        hint=$(tr -s ' \n\\' ' ' <~/said | grep -o 'umask [^;]*' | head -n 1 | sed "s,KEY,$pki/ca.key,; s,FILE,-i identity sealed,")
        (eval "$hint"); [ "$(stat -c %a "$pki/ca.key")" = 600 ]
        rk run --all --yes >said; [ "$(grep -c RK0301 said)" = 0 ]
        chmod 644 "$pki/ca.key"; rk run --all --yes | grep RK0301
        chmod 600 "$pki/ca.key"; chmod 644 "$pki/sa.key"; rk verify | grep RK0301
        rk csr generate --all --only admin.conf --out new; install -m 644 "$pki/ca.key" open
        rk csr sign new --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key open --without-digest 2>said
        tr -s ' \n' ' ' <said | grep 'open is open to all users'"#;
    with_stick("ext4", script);
}

#[test]
fn an_open_key_is_named_without_a_change_and_after_many_other_reasons() {
    let script = r#"chmod 644 "$pki/ca.key"; rk run --yes >said; grep 'nothing to do' said; grep RK0301 said
        for name in apiserver apiserver-etcd-client apiserver-kubelet-client front-proxy-client etcd/peer etcd/server etcd/healthcheck-client; do
            rm "$pki/$name.key"
        done
        rk verify >said || [ $? = 3 ]; grep 'more: rescue-kit verify' said; grep RK0301 said
        rk run --only admin.conf --yes >said; grep RK0301 said"#;
    with_stick("ext4", script);
}

#[test]
fn a_plain_copy_with_loose_modes_opens_no_key() {
    let script = r#"cp -a root home/copy; chmod 700 home; chmod -R a+rX home/copy
        rm "$pki/sa.key"; chmod 644 "$pki/ca.key"; echo damaged | tee "$pki/ca.key" "$pki/apiserver.crt" root/etc/kubernetes/admin.conf
        rk backup restore --plain-copy home/copy --yes; cmp "$pki/ca.key" home/copy/etc/kubernetes/pki/ca.key
        [ "$(stat -c %a "$pki/ca.key" "$pki/sa.key" root/etc/kubernetes/admin.conf "$pki/apiserver.crt" | xargs)" = '600 600 600 644' ]"#;
    with_stick("ext4", script);
}

#[test]
fn the_refusal_of_another_rotation_names_rollback_before_it_completes_a_leaked_one() {
    let script = r"for out in leaked new; do rk ca rotate begin --out $out --yes; done
        rk ca rotate trust --from leaked --yes
        refused 'leaked, undo .* rollback' ca rotate trust --from new --yes
        refused 'leaked, abandon .* rollback' ca rotate drop --yes
        rk rollback --yes; rk ca rotate trust --from new --yes";
    with_stick("ext4", script);
}

#[test]
fn new_keys_on_a_stick_are_called_leaked() {
    let script = r"for what in ca sa; do
            rk $what rotate begin --out $what --yes; cp -r $what stick/
            refused 'whoever had it has the keys' $what rotate trust --from stick/$what --yes
        done";
    with_stick("ext4", script);
}

#[test]
fn no_folder_hides_that_another_was_forged() {
    let script = r#"digest() { rk csr generate --all --only apiserver --out all/$1 | sed -n 's/^sha256 *//p'; }
        first=$(digest a) second=$(digest cp1)
        mkdir -p all/cp1/.apiserver.crt.new/in; echo >>all/a/manifest.json
        rk csr sign all --node a,cp1 --sha256 $first,$second --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key" 2>said || [ $? = 7 ]
        tr -s ' \n' ' ' <said | grep 'does not have the given digest'
        rm -r all/cp1/.apiserver.crt.new; echo damaged >all/cp1/apiserver.csr
        refused 'cp1/apiserver.csr .* a/manifest.json does not have the given digest.* hint: 2 folders are refused[^:]*$' csr sign all --node a,cp1 --sha256 $first,$second \
            --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$pki/ca.key""#;
    with_stick("ext4", script);
}

/// `csr sign -` sends its errors to the node.
#[test]
fn a_key_in_base64_in_the_place_of_its_path_is_not_repeated() {
    let script = r#"rk csr generate --all --only apiserver --out - >request; unset RESCUE_KIT_ROOT
        for key in "$(grep -v ^- "$pki/ca.key" | tr -d '\n')" "$(base64 -w 0 "$pki/ca.key")" "'$(base64 -w 0 "$pki/ca.key")'" \
            "$(basenc --base64url "$pki/ca.key")" "$(basenc --base16 -w 0 "$pki/ca.key")"; do
            rk csr sign - --node cp1 --profile kubeadm --ca-cert "$pki/ca.crt" --ca-key "$key" <request >said 2>&1 || [ $? = 2 ]
            grep -q 'in the place of its path' said; [ "$(grep -cF "$(echo "$key" | cut -c 1-30)" said)" = 0 ]
        done"#;
    with_stick("ext4", script);
}
