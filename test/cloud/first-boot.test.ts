import { expect, it } from 'vitest'
import { fillPlaceholders, shownFile } from '../../lab/manual/pages.ts'
import {
  expectCloudInitDone,
  listeningPorts,
  MESH_ONLY,
  MUSTER_PORTS,
  PAGE,
  readyStatus,
  shell,
  unitState,
  useCloud,
} from './helpers.ts'

const cloud = useCloud()

it('a VM booted with the output of `muster user-data` forms a cluster, and listens only on the documented ports', async () => {
  const own = fillPlaceholders(shownFile(PAGE, '/etc/motd'), { 'muster:\n  token: muster1…\n': MESH_ONLY })
  const machine = await cloud().boot({ userData: await cloud().userData(own), machineId: 'uninitialized' })
  await expectCloudInitDone(machine)
  await readyStatus(machine)
  expect(await shell(machine, 'cloud-init schema -c /var/lib/cloud/seed/nocloud/user-data')).toMatch(/^Valid/)
  expect(await shell(machine, 'ls -d /srv/shop; cat /etc/motd')).toBe('/srv/shop\nShop 12')
  expect(await shell(machine, 'stat -c %a /etc/muster/muster.yaml')).toBe('600')
  expect(await unitState(machine, 'muster-block-metadata')).toBe('enabled active')
  expect(await listeningPorts(machine)).toEqual(MUSTER_PORTS)

  await shell(machine, 'systemctl preset muster muster-rendezvous')
  expect(await unitState(machine, 'muster')).toBe('enabled active')
  expect(await unitState(machine, 'muster-rendezvous')).toBe('disabled inactive')
})
