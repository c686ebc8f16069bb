/** Tests VM images in which muster is preinstalled. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { expect, it } from 'vitest'
import { until } from '../../lab/machines/until.ts'
import {
  cloudInitStatus,
  expectCloudInitDone,
  listeningPorts,
  MESH_ONLY,
  MUSTER_PORTS,
  readyStatus,
  reboot,
  shell,
  unitState,
  useCloud,
  WAIT,
} from './helpers.ts'

const cloud = useCloud()

const EXAMPLE = readFileSync(join(import.meta.dirname, '../../config/cloud-config.yaml'), 'utf8').replace(
  /^ +muster:\n.*\n/m,
  MESH_ONLY.replace(/^(?=.)/gm, '      '),
)
const TOP_LEVEL = `#cloud-config\n${MESH_ONLY}`
const ENABLE_ALL = "echo 'enable muster*' >/usr/lib/systemd/system-preset/10-all.preset"

const INSTALL = {
  package: (): string => `curl -fsS -o /var/tmp/muster.deb ${cloud().debianPackage.url}
    apt-get update
    apt-get install -y --no-install-recommends /var/tmp/muster.deb`,
  tarball: (): string => `curl -fsS ${cloud().tarball.url} | tar -C /usr/local --strip-components=1 -xz`,
}

it.each([
  ['package', '', 'the example cloud-config', EXAMPLE],
  ['package', '', 'the example cloud-config without runcmd', EXAMPLE.replace(/^runcmd:.*/ms, '')],
  ['package', 'uninitialized', 'the example cloud-config', EXAMPLE],
  ['package', '', 'a top-level `muster:` block', TOP_LEVEL],
  ['tarball', 'uninitialized', 'a top-level `muster:` block', TOP_LEVEL],
  [
    'tarball',
    '',
    'a gzipped Jinja template',
    gzipSync(`## template: jinja\n${TOP_LEVEL.replace('none', '{{ "none" }} ')}`),
  ],
] as const)(
  'a VM with the muster %s preinstalled forms a cluster if /etc/machine-id starts out as "%s" and the user data is %s',
  async (form, machineId, _, userData) => {
    const machine = await cloud().boot({ userData, machineId, customize: INSTALL[form]() })
    expect((await cloudInitStatus(machine)).stdout).toContain('status: done')
    await readyStatus(machine)
    expect(await unitState(machine, 'muster')).toBe('enabled active')
    expect(await unitState(machine, 'muster-rendezvous')).toBe('disabled inactive')
    expect(await listeningPorts(machine)).toEqual(MUSTER_PORTS)
  },
)

it('muster opens no port without a configuration, even if a systemd preset enables all of muster’s units', async () => {
  const customize = `${INSTALL.package()}\n${ENABLE_ALL}`
  const machine = await cloud().boot({
    userData: '#cloud-config\n{}\n',
    machineId: 'uninitialized',
    customize,
  })
  await cloudInitStatus(machine)
  // This shows that systemd has applied the presets.
  expect(await unitState(machine, 'muster')).toBe('enabled failed')
  expect(await unitState(machine, 'muster-rendezvous')).toBe('disabled inactive')
  expect(await listeningPorts(machine)).toEqual([])
})

it('a preinstalled muster service stays disabled if the VM’s user data does not configure muster', async () => {
  const userData = '#cloud-config\nruncmd: [muster version]\n'
  const machine = await cloud().boot({ userData, machineId: '', customize: INSTALL.package() })
  await expectCloudInitDone(machine)
  expect(await unitState(machine, 'muster')).toBe('disabled inactive')
  expect(await unitState(machine, 'muster-user-data')).toBe('static inactive')
})

it('muster’s systemd units keep their enabled or disabled state across a package reinstallation and a reboot', async () => {
  const machine = await cloud().boot({ userData: TOP_LEVEL, machineId: '', customize: INSTALL.package() })
  const { cluster } = await readyStatus(machine)
  await reboot(machine)
  expect((await readyStatus(machine)).cluster.id).toBe(cluster.id)

  await shell(machine, 'systemctl disable --now muster; systemctl enable --now muster-rendezvous')
  for (const step of [() => shell(machine, 'dpkg -i /var/tmp/muster.deb'), () => reboot(machine)]) {
    await step()
    await cloudInitStatus(machine)
    await until(
      'the rendezvous listens',
      async () => (await listeningPorts(machine)).includes('4001/tcp'),
      WAIT,
    )
    expect(await unitState(machine, 'muster')).toBe('disabled inactive')
    expect(await unitState(machine, 'muster-rendezvous')).toBe('enabled active')
  }
})
