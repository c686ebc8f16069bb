/** How the output of `muster user-data` handles failures and repeated runs. */
import { expect, it } from 'vitest'
import {
  bootWith,
  cloudInitStatus,
  expectCloudInitDone,
  MESH_ONLY,
  readyStatus,
  reboot,
  shell,
  untilLogged,
  useCloud,
} from './helpers.ts'

const cloud = useCloud()
const SEED = '/var/lib/cloud/seed/nocloud'

it.each<[string, () => string[], RegExp]>([
  [
    'the package’s checksum is wrong',
    () => ['--checksum', '0'.repeat(64)],
    /muster: wrong checksum: expected 0{64}, downloaded \w{64}/,
  ],
  [
    'the package URL returns 404',
    () => ['--url', `${cloud().debianPackage.url}.gone`],
    /muster: download failed: curl: .*404/,
  ],
  [
    'the download server stays down',
    () => ['--url', `http://${cloud().origin.host.address}:8001/muster.deb`, '--retry-for', '1s'],
    /muster: download failed: curl: .*Failed to connect/,
  ],
  [
    'the URL points to the tarball instead of the Debian package',
    () => ['--url', cloud().tarball.url, '--checksum', cloud().tarball.checksum],
    /muster: wrong package: expected muster for \w+, downloaded no Debian package/,
  ],
  ['apt lacks a dependency', () => ['--retry-for', '1s'], /muster: installation failed: E: .*iputils-arping/],
])(
  'installing muster from user data fails, and `cloud-init status` shows the cause, if %s',
  async (_, options, cause) => {
    // A later command that succeeds must not hide the failure.
    const userData = `${await cloud().userData(MESH_ONLY, ...options())}runcmd: [echo done]\n`
    const machine = await cloud().boot({ userData, machineId: '', customize: ': >/etc/apt/sources.list' })
    const { exitCode, stdout } = await cloudInitStatus(machine)
    expect(stdout).toMatch(cause)
    expect(exitCode).toBe(1)
    expect(await shell(machine, 'command -v muster || echo missing')).toBe('missing')
  },
)

it('installing muster from user data retries until the download server is reachable and apt’s lock is free', async () => {
  const route = `unreachable ${cloud().origin.host.address}`
  const lock =
    'import fcntl, signal; f = open("/var/lib/dpkg/lock-frontend", "w"); fcntl.lockf(f, fcntl.LOCK_EX); signal.pause()'
  const bootcmd = [`ip route add ${route}`, `systemd-run --no-block --unit=lock python3 -c '${lock}'`]
  const machine = await bootWith(cloud(), { bootcmd })
  await untilLogged(machine, /download failed.*retrying/)
  await shell(machine, `ip route del ${route}`)
  await untilLogged(machine, /Could not get lock/)
  await shell(machine, 'systemctl stop lock')
  await expectCloudInitDone(machine)
  await readyStatus(machine)
})

it('muster installs from cloud-init vendor data, and is not reinstalled when the VM’s instance ID changes', async () => {
  const machine = await cloud().boot({
    userData: await cloud().userData(MESH_ONLY),
    machineId: '',
    customize: `mv ${SEED}/user-data ${SEED}/vendor-data
      printf '#cloud-config\\nhostname: shop-1\\nmanage_etc_hosts: true\\n' >${SEED}/user-data`,
  })
  await expectCloudInitDone(machine)
  const { cluster, nodes } = await readyStatus(machine)
  expect(nodes.map(({ name }) => name)).toEqual(['shop-1'])

  await shell(machine, `echo 'instance-id: changed' >${SEED}/meta-data`)
  const sent = cloud().origin.sent()
  await reboot(machine)
  await expectCloudInitDone(machine)
  expect(await shell(machine, 'readlink /var/lib/cloud/instance')).toMatch(/changed$/)
  expect((await readyStatus(machine)).cluster.id).toBe(cluster.id)
  expect(cloud().origin.sent() - sent).toBeLessThan(1_000_000)
})
