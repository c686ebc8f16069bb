#!/bin/sh
# Runs as a service in the cgroup v2 guest. It prints lines of the form "LABEL: TEXT" for test/boot/cgroup-v2.test.ts.
set -u
exec >/dev/console 2>&1
cd /mnt || exit
export PATH="$PWD/node_modules/.bin:$PATH" HOME=/root CI=true NO_COLOR=1 MUSTER_LAB_PROGRAM=dist/muster.mjs
# Debian's installer would write this file.
echo '127.0.0.1 localhost' >/etc/hosts

modules() { cut -d ' ' -f 1 /proc/modules | xargs; }

echo "kernel: $(uname -r)"
echo "cgroup file system: $(stat --file-system --format=%T /sys/fs/cgroup)"
echo "modules at boot: $(modules)"

# The demo must have its mesh on a kernel without nftables.
mkdir -p /run/modprobe.d
echo 'install nf_tables /bin/false' >/run/modprobe.d/demo.conf
node lab/demo.ts --json >/run/demo.json
echo "demo exit code: $?"
echo "demo report: $(tr -d '\n' </run/demo.json)"
echo "modules after the demo: $(modules)"
rm /run/modprobe.d/demo.conf

modprobe --remove wireguard && node --input-type=module --eval "
  const checks = await import('./src/host/observe/preflight/kernel-module.ts')
  const { isKernelModuleMissing } = await import('./src/host/base/system/kernel-modules.ts')
  console.log('module checks:', JSON.stringify({
    lacksWireguard: await checks.isKernelWireguardMissing(),
    lacksZfs: isKernelModuleMissing('zfs'),
    problems: await checks.kubernetesModuleProblems('/'),
  }))"

MUSTER_SUITE=quick MUSTER_TEST_REPORT=/run/smoke.json vitest run --project machine
echo "smoke test exit code: $?"
echo "smoke test report: $(cat /run/smoke.json)"

# The project's own configuration would install the lab's packages, which needs a network.
echo 'export default { test: { testTimeout: 600_000 } }' >/run/vitest.config.mjs
vitest run --root . --config /run/vitest.config.mjs --reporter verbose --reporter json --outputFile /run/fence.json \
  test/features/volumes/fence.machine.test.ts --testNamePattern 'cgroup v2'
echo "fence test report: $(cat /run/fence.json)"

echo "cgroups left: $(find /sys/fs/cgroup -maxdepth 1 -name 'lab-*' | wc -l)"
