/** Tests the lab's simulated power cut, without muster. Every test that cuts the power relies on it. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { Disk } from '../../lab/machines/disk.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'

let lab: Lab
let host: LabHost
let neighbour: LabHost

beforeAll(async () => {
  const program = { argv: ['/bin/false'], bundle: null } as const
  lab = await createLab({ name: 'cut', hosts: 0, config: '', program, ownDirectories: ['/etc', '/var/lib'] })
  host = await lab.addHost()
  neighbour = await lab.addHost()
})
afterAll(() => lab?.destroy())

const sh = async (on: LabHost, script: string): Promise<string> =>
  (await on.exec(['sh', '-c', script])).stdout

it.each([DISK_PATH, '/etc', '/var/lib'])(
  'a simulated power cut of a test machine keeps data written under %s only if the data was synced to disk',
  async (path) => {
    // Retry, because any program on the host may sync all file systems between the write and the power cut.
    const left = await until('a power cut loses data', async () => {
      await sh(host, `cd ${path}; rm -f a b; echo unsynced > a; echo synced > b; sync b`)
      await lab.powerOff(host)
      await lab.powerOn(host)
      const text = await sh(host, `cd ${path}; cat a && cat b`)
      return !text.includes('unsynced') && text
    })
    expect(left).toBe('synced')
  },
)

it('a simulated power cut of a test machine changes its boot ID, and does not affect other machines', async () => {
  const ids = async () => (await sh(host, 'cat /etc/machine-id /proc/sys/kernel/random/boot_id')).split('\n')
  const [machineId, bootId] = await ids()
  await sh(neighbour, 'echo unsynced > /etc/a')
  await lab.powerOff(host)
  await lab.powerOn(host)
  expect(await ids()).toEqual([machineId, expect.not.stringContaining(bootId ?? '')])
  expect(await sh(neighbour, 'cat /etc/a')).toBe('unsynced')
})

it('a clean shutdown of a simulated test machine keeps data that was not yet synced to disk', async () => {
  await sh(host, 'echo unsynced > /var/lib/c')
  await lab.halt(host)
  await lab.powerOn(host)
  await lab.powerOff(host)
  await lab.powerOn(host)
  expect(await sh(host, 'cat /var/lib/c')).toBe('unsynced')
})

it('the power cut simulation protects the host by refusing to shut down any file system outside the test machine’s own loop device', async () => {
  // Use a directory on another lab machine's disk, so that a broken guard cannot harm the host.
  const notMounted = join(neighbour.access.stateDirectory, '../not-mounted')
  mkdirSync(notMounted)
  await expect(new Disk(notMounted).stop()).rejects.toThrow('is not on the loop device')
  expect(await sh(neighbour, 'echo works > /etc/d && sync /etc/d && cat /etc/d')).toBe('works')
})

it('destroying a test lab of simulated machines leaves no loop device behind', async () => {
  const devices = async () => (await execa('losetup', ['--list'])).stdout
  expect(await devices()).toContain(lab.directory)
  await lab.destroy()
  await expect.poll(devices, { timeout: 120_000 }).not.toContain(lab.directory)
})
