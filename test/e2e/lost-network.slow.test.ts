/** test/boot/lost-network.test.ts boots the same case in QEMU. */
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { succeeded } from '../../lab/machines/host.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { SLOTS_SETTINGS, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { createCluster, untilReady } from './cluster.ts'

const ROLLOUT_MS = 300_000

it('a machine without Kubernetes keeps a working image, and falls back from an image without a LAN address', {
  timeout: 3 * ROLLOUT_MS,
}, async () => {
  const { lab, host: hostAt } = await createCluster({
    name: 'no-lan',
    hosts: 1,
    distribution: 'none',
    more: { os: SLOTS_SETTINGS },
  })
  onTestFinished(() => lab.destroy())
  const host = hostAt(1)
  const origin = await OriginServer.start(lab)
  const make = (version: string) => makeSystem(join(lab.directory, `${version}.img`), { version, diesOn: [] })
  const machines = slotMachines({
    lab,
    system: make('v1'),
    async installFiles(_disk, version) {
      const change = version === 'no-network' ? 'down' : 'up'
      await succeeded(host.exec(['ip', 'link', 'set', 'eth0', change]))
    },
  })
  onTestFinished(() => machines.stop())
  await machines.start(host)
  await untilReady([host], ROLLOUT_MS)

  async function upgradeTo(version: string, healthDeadline: string): Promise<StatusDocument['rollout']> {
    const { path, digest } = make(version)
    const { url } = await origin.publish(path, `${version}.img`)
    const options = ['--named', version, '--health-deadline', healthDeadline, '--accept-downtime', '--yes']
    await succeeded(host.muster(['upgrade', `${url}@sha256:${digest}`, ...options]))
    const ended = async () => {
      const { rollout } = JSON.parse((await host.muster(['status', '--json'])).stdout) as StatusDocument
      return rollout?.target === version && rollout.state !== 'running' && rollout
    }
    return await until('the end of the rollout', ended, { timeoutMs: ROLLOUT_MS, everyMs: 5_000 })
  }

  expect(await upgradeTo('v2', '5m')).toMatchObject({ state: 'done' })
  expect(await upgradeTo('no-network', '1m')).toMatchObject({
    state: 'halted',
    reason: expect.stringContaining('no longer has an IPv4 address'),
  })
  expect(machines.running(host)).toBe('v2')
})
