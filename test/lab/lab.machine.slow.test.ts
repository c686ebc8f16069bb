/** Tests the lab itself, without muster. */
import { spawn } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { outputOf } from '../../lab/machines/host.ts'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import type { MusterProgram } from '../../lab/machines/program.ts'
import { cleanStale, processesMatching } from '../../lab/machines/registry.ts'
import { until } from '../../lab/machines/until.ts'

/** A placeholder for muster that only waits for SIGTERM. */
const IDLE: MusterProgram = { argv: ['sh', '-c', 'exec sleep 1000'], bundle: null }

const text = (host: LabHost, ...argv: string[]): Promise<string> => outputOf(host.exec(argv))

async function reaches(from: LabHost, to: LabHost): Promise<boolean> {
  return (await from.exec(['ping', '-c1', '-W1', to.address])).exitCode === 0
}

describe('the test lab of simulated machines', () => {
  let lab: Lab
  let one: LabHost
  let two: LabHost
  let three: LabHost

  beforeAll(async () => {
    lab = await createLab({ name: 'self', hosts: 3, config: 'the same for all\n', program: IDLE })
    const [first, second, third] = lab.hosts
    if (first === undefined || second === undefined || third === undefined) throw new Error('too few hosts')
    one = first
    two = second
    three = third
  })
  afterAll(() => lab?.destroy())
  afterEach(() => lab?.heal())

  it('gives each machine its own host name, machine ID and boot ID', async () => {
    for (const file of ['/etc/hostname', '/etc/machine-id', '/proc/sys/kernel/random/boot_id']) {
      const seen = await Promise.all(lab.hosts.map((host) => text(host, 'cat', file)))
      expect(new Set([...seen, readFileSync(file, 'utf8').trim()]).size, file).toBe(4)
    }
    expect(await Promise.all(lab.hosts.map((host) => text(host, 'hostname')))).toEqual([
      'node-1',
      'node-2',
      'node-3',
    ])
  })

  it('counts each machine’s uptime from its own boot', async () => {
    await lab.powerOff(three)
    const start = performance.now()
    await lab.powerOn(three)
    const upSeconds = Number((await text(three, 'cat', '/proc/uptime')).split(' ')[0])
    // The offset of the machine's boot clock is in whole seconds, so allow one extra second.
    expect(upSeconds).toBeLessThanOrEqual((performance.now() - start) / 1_000 + 1)
  })

  it('gives every machine the same read-only configuration file', async () => {
    const path = `${SHARED_PATH}/muster.yaml`
    for (const host of lab.hosts) {
      expect(await text(host, 'cat', path)).toBe('the same for all')
      expect((await host.exec(['sh', '-c', `echo x > ${path}`])).exitCode).not.toBe(0)
    }
  })

  it('shows a machine only its own processes, network interfaces and /run directory', async () => {
    expect((await text(one, 'ls', '/sys/class/net')).split(/\s+/)).toEqual(['eth0', 'lo'])
    await text(one, 'touch', '/run/only-here')
    expect((await two.exec(['ls', '/run/only-here'])).exitCode).not.toBe(0)
    expect(existsSync('/run/only-here')).toBe(false)
    expect((await text(one, 'sh', '-c', 'ls -d /proc/[0-9]* | wc -l')).length).toBe(1)
  })

  it('lets the machines reach each other, and gives them a route for multicast traffic', async () => {
    expect(await reaches(one, two)).toBe(true)
    expect(await reaches(three, two)).toBe(true)
    expect(await text(one, 'ip', 'route', 'get', '224.0.0.251')).toContain('eth0')
  })

  it('partitions groups of machines, and heals the partition', async () => {
    await lab.cut([one], [two, three])
    expect(await Promise.all([reaches(one, two), reaches(three, one), reaches(two, three)])).toEqual([
      false,
      false,
      true,
    ])
    await lab.heal()
    expect(await reaches(one, two)).toBe(true)
  })

  it('silently drops traffic on established connections during a partition', async () => {
    const file = `${DISK_PATH}/heard`
    const server = `require('net').createServer(s => s.pipe(require('fs').createWriteStream('${file}'))).listen(7000)`
    const client = `const s = require('net').connect(7000, '${two.address}'); setInterval(() => s.write('x'), 20)`
    const received = async (): Promise<number> =>
      Number((await two.exec(['sh', '-c', `wc -c < ${file}`])).stdout || 0)
    two.spawn([process.execPath, '-e', server])
    await until('the server listens', async () => (await text(two, 'ss', '-ltn')).includes(':7000'))
    one.spawn([process.execPath, '-e', client])
    await until('bytes arrive', async () => (await received()) > 3)
    await lab.cut([one], [two, three])
    const before = await received()
    expect(await reaches(one, two)).toBe(false)
    expect(await received()).toBeLessThan(before + 3)
    await lab.heal()
    await until('bytes arrive again', async () => (await received()) > before + 10)
  })

  it('supports one-way partitions', async () => {
    await lab.cutOneWay(one, two)
    const before = two.bytes()?.received ?? 0
    two.spawn(['ping', '-c1', '-W1', one.address])
    expect(await reaches(one, two)).toBe(false)
    expect((two.bytes()?.received ?? 0) - before).toBeLessThan(400)
    expect(await reaches(one, three)).toBe(true)
  })

  it('can start, pause, resume and kill a machine’s daemon process', async () => {
    await one.startDaemon()
    const pid = one.daemonPid
    const state = (): string => readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1]?.[0] ?? ''
    // The process exists before it has executed its program.
    await until('it runs', () => readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes('sleep'))
    one.pause()
    await until('it is stopped', () => state() === 'T')
    one.resume()
    await until('it sleeps', () => state() === 'S')
    await one.kill9()
    expect(one.running).toBe(false)
    expect(existsSync(`/proc/${pid}`)).toBe(false)
  })

  it('keeps a machine’s disk and machine ID across a power cycle, but clears /run and changes the boot ID', async () => {
    const facts = (): Promise<string[]> =>
      Promise.all(
        ['/etc/machine-id', '/proc/sys/kernel/random/boot_id'].map((file) => text(two, 'cat', file)),
      )
    await text(two, 'sh', '-c', `echo kept > ${DISK_PATH}/file; touch /run/gone`)
    const [machineId, bootId] = await facts()
    await lab.halt(two)
    expect(await reaches(one, two)).toBe(false)
    await lab.powerOn(two)
    const after = await facts()
    expect(after[0]).toBe(machineId)
    expect(after[1]).not.toBe(bootId)
    expect(await text(two, 'cat', `${DISK_PATH}/file`)).toBe('kept')
    expect((await two.exec(['ls', '/run/gone'])).exitCode).not.toBe(0)
    await until('it is on the network again', () => reaches(one, two))
  })

  it('leaves no files, processes or mounts behind when it is destroyed', async () => {
    const other = await createLab({ name: 'leaves', hosts: 2, config: 'x\n', program: IDLE })
    const second = other.hosts[1]
    second?.spawn(['sleep', '4242'])
    await second?.startDaemon()
    await other.destroy()
    expect(existsSync(other.directory)).toBe(false)
    expect(processesMatching(other.directory)).toEqual([])
    expect(readFileSync('/proc/self/mountinfo', 'utf8')).not.toContain(other.directory)
  })

  it('stops all machines if the process that created the lab gets SIGKILL, and a later cleanup removes the lab’s directory', async () => {
    const source = [
      `import { createLab } from '${join(import.meta.dirname, '../../lab/machines/lab.ts')}'`,
      `const program = { argv: ['sh', '-c', 'exec sleep 1000'], bundle: null }`,
      `const lab = await createLab({ name: 'orphan', hosts: 2, config: 'x', program })`,
      'for (const host of lab.hosts) await host.startDaemon()',
      'console.log(lab.directory)',
      'setInterval(() => {}, 1000)',
    ].join('\n')
    const owner = spawn(process.execPath, ['--input-type=module-typescript', '-e', source], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    const directory = await new Promise<string>((resolve) => {
      owner.stdout.once('data', (chunk: Buffer) => resolve(chunk.toString().trim()))
    })
    expect(processesMatching(directory).length).toBeGreaterThan(1)
    expect(cleanStale('orphan')).toEqual([])
    owner.kill('SIGKILL')
    await until('its machines are gone', () => processesMatching(directory).length === 0)
    expect(cleanStale('orphan')).toEqual([directory])
    expect(existsSync(directory)).toBe(false)
  })
})
