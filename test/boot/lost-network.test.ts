/** Upgrades a single machine without Kubernetes to an image without a network. The system has only musl and busybox. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { gatherParts } from '../../lab/boot/disk.ts'
import { growDisk } from '../../lab/boot/grow-disk.ts'
import { makeBootableRoot } from '../../lab/boot/kairos/disk.ts'
import { makeSlotImage } from '../../lab/boot/kairos/real.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { Rack } from '../../lab/boot/rack.ts'
import { RemoteOperator } from '../../lab/boot/remote-operator.ts'
import { useSharedDirectory } from '../directories.ts'

const directory = useSharedDirectory('/var/tmp')
const at = (name: string): string => join(directory, name)

it('a machine without Kubernetes falls back from an image in which it has no LAN address', async () => {
  const { muster, tarball } = await buildMuster()
  const operator = new RemoteOperator(muster, directory)
  const root = await makeBootableRoot(await gatherParts(directory), tarball)
  writeFileSync(at('lab.yaml'), `#cloud-config\nmuster: ${await operator.settings(1)}\n`, { mode: 0o600 })
  await operator.muster('image', 'make', root, at('lab.yaml'), '--output', at('disk.img'), '--one-machine')
  await growDisk(at('disk.img'), 8)
  const init = join(root, 'init')
  writeFileSync(init, readFileSync(init, 'utf8').replace(/^ip addr add .*\n/m, ''))
  await makeSlotImage(root, at('no-network.img'))

  const hardware = { memoryMiB: 1_024, diskGiB: null, machines: 1, registryPort: null }
  await using rack = await Rack.of(directory, at('disk.img'), operator, hardware)
  await rack.powerOn()
  await rack.ready()

  const options = ['--accept-downtime', '--health-deadline', '3m', '--yes']
  const rollout = await operator.rollOut('upgrade', at('no-network.img'), ...options)
  expect(rollout, rack.screens).toMatchObject({
    state: 'halted',
    reason: expect.stringContaining('no longer has an IPv4 address'),
  })
  expect((await rack.ready()).nodes[0]?.os.slot).toBe('passive')
}, 3_600_000)
