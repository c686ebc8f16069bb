/**
 * The commands in the manual that its end-to-end test (test/manual) does not run, grouped by reason. Each entry is a
 * command prefix without `sudo`, and applies to every page.
 */
export const NOT_RUN: Readonly<Record<string, readonly string[]>> = {
  // Other tests read these commands from the manual and run them.
  'it needs pods with volumes, and a bucket: test/pods/volumes-with-app.test.ts': [
    'muster volume ',
    'muster --cluster shop volume get',
    'muster config set volume_backups',
    'kubectl -n kube-system get secret muster-volume-backups',
    'export RESTIC_',
    'restic ',
  ],
  'it needs the pod of the example till': ['tar -c old.db', 'kubectl exec -i deploy/till'],
  'test/cloud/cluster.test.ts runs these rules': ['ufw '],
  'test/boot/dockerfile.test.ts runs it': ['scripts/muster ', 'truncate ', 'docker load ', 'docker build '],
  'it needs Docker: test/boot/dracut.test.ts saves an image': ['docker save '],
  'it needs rclone, and a bucket with versioning': ['rclone '],
  '.ci/run types it': ['npm test'],
  'lab/compose/walkthrough.ts runs it': [
    'docker compose ',
    'docker network ',
    'docker volume ',
    'kubectl --kubeconfig kubeconfig',
  ],
  'test/e2e/demo-modes.slow.test.ts runs it': ['npm run demo'],
  'test/e2e/installed.slow.test.ts runs it with the kind etcd': ['cd /run/muster.run/etcd'],
  'test/e2e/installed.slow.test.ts runs it, where the tarball is installed': ['tar -tzf muster-'],
  'test/e2e/service.slow.test.ts runs it': ["sed 's|/usr/bin/env muster|"],
  'test/host/os/engines/opt-installation.ts runs it': ["echo 'export PATH=", 'install -D /opt/share/muster/'],

  // Other tests run the same commands, with arguments of their own.
  'it needs a bucket and a webhook: test/pods/cluster-settings.test.ts': [
    'muster snapshot bucket ',
    'muster events webhook ',
  ],
  'it needs a second cluster: test/e2e/recovery.slow.test.ts, test/pods/disaster.test.ts': [
    'muster snapshot recover',
  ],
  'it needs the real k3s, kubectl and helm: test/pods/remote-access.test.ts': [
    'muster --cluster shop-12 kubectl ',
    'muster --cluster shop-12 kubeconfig --exec',
    'muster --cluster shop-12 forward ',
    'export KUBECONFIG=$PWD/shop-12.kubeconfig',
    'helm list',
  ],
  'it needs a rendezvous: test/e2e/remote-site.slow.test.ts': ['muster context add shop-12 --rendezvous'],
  'it needs several clusters: test/k3s/fleet.test.ts, test/k3s/fleet-faults.test.ts': [
    'muster sites apply',
    'muster sites init',
  ],
  'test/features/fleet/old-files.extended.test.ts runs it': [
    'muster config set admission open',
    'muster config set promote any',
  ],
  'it needs cloud images: test/cloud/first-boot.test.ts': ['muster user-data ', 'sha256sum dist/'],
  'it needs the Helm controller of the real k3s: test/pods/charts.test.ts': ['muster app apply ./pihole-'],
  'it needs a real containerd: test/pods/app-images.test.ts': ['muster app apply shop.yaml --image'],
  'it needs running pods: test/pods/app-wait.test.ts': [
    'muster app apply ./paperless/',
    'muster app apply ./notes/',
  ],
  'it needs an encrypted disk: test/e2e/encrypted-disks.test.ts, test/e2e/disk-bindings.test.ts': [
    'muster disk ',
  ],
  'it needs a stick, and a machine that boots from it: test/boot/install.test.ts': ['muster image stick'],
  'it needs machines with slots: test/e2e/rollout.slow.test.ts, test/k3s/os-rollback.test.ts': [
    'muster upgrade',
    'muster rollout rollback --os',
  ],
  'it needs an OS rollout: test/core/os-halted.extended.test.ts': ['muster rollout abort --os'],
  'it needs the real containerd: test/pods/app-images.test.ts': ['muster app apply --image'],
  'it needs an origin with releases: test/k3s/offline.test.ts': ['muster bundle'],
  'it needs an origin with releases: test/k3s/changes.test.ts sets such a version': [
    'muster k3s upgrade v1.',
  ],
  'it needs a k3s that muster did not start: test/k3s/import.test.ts': [
    'systemctl stop k3s',
    'muster snapshot import',
  ],
  'it needs two of three servers gone for good: test/k3s/recover.test.ts': ['muster recover'],
  'it powers off all machines: test/k3s/shutdown.test.ts, test/features/shutdown/cli.test.ts': [
    'muster shutdown',
    'muster --cluster shop-12 shutdown',
  ],
  'test/e2e/installed.slow.test.ts unpacks the tarball below other prefixes, and out of a bundle': [
    'mkdir -p /opt',
    'tar -C /opt',
    'cd /media/stick',
    'tar -xOf shop-12-',
  ],

  // No test runs these.
  'no test has kompose': ['kompose '],
  'test/pods/app-tasks.test.ts runs it': ['kubectl create secret '],
  'the package lists install these, and the package tests run this build': [
    'apt install e2fsprogs',
    'npm run build -- --tools',
  ],
  'it needs KVM; test/boot/dockerfile.test.ts boots the same disk under emulation': ['qemu-system-x86_64 '],
  'it binds a volume to another machine, which the fakes do not do': [
    'kubectl patch pv',
    'kubectl get pv',
    'kubectl delete pv',
    'kubectl create -f pv.yaml',
  ],
  'it writes a whole disk from a live system': ['dd if=shop-12.img'],
  'it is for a machine with a k3s of its own, which no test has under systemd': [
    'systemctl disable --now k3s &&',
  ],
  'no test has Proxmox or Multipass': ['qm ', 'multipass '],
  'test/cloud/firewalls.test.ts runs the equivalent commands that the doctor prints': ['firewall-cmd '],
  'these are rules for a chain of the reader’s own nftables': ['tcp dport 7946', 'ip saddr 10.42.'],
  'no test has the image of kube-vip': [
    'muster config unset distribution.kubevip',
    'kubectl -n kube-system delete daemonset',
  ],
  'the end-to-end test types the same command from docs/remote-access.md': [
    'muster context add shop-12 192.0.2.87',
  ],
  'the end-to-end test sets the address by the tutorial’s line': ['muster config set address 192.168.'],
  'cron would run it on Sunday; the end-to-end test types the same command': ['0 3 * * 0'],
}
