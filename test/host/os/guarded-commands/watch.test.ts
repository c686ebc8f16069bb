import { spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { isProcessAlive, processIdentity } from '../../../../src/host/base/processes.ts'
import {
  type GuardedCommandWatch,
  isShuttingDown,
  startGuardedCommandWatch,
} from '../../../../src/host/os/guarded-commands/watch.ts'
import { bootId } from '../../../../src/host/state/identity/fingerprint.ts'
import { eventually } from '../../../eventually.ts'
import { shortenSleeps } from '../../downloads/clocks.ts'

let root = ''
let watch: GuardedCommandWatch | null = null
const finished: [string, number | null][] = []
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'muster-errand-'))
  finished.length = 0
})
afterEach(() => {
  watch?.stop()
  rmSync(root, { recursive: true, force: true })
})

/** Writes a stat file as in proc(5), with a process name that imitates further fields. */
function writeStat(pid: number, ticks: number, state = 'S'): void {
  mkdirSync(join(root, `proc/${pid}`), { recursive: true })
  const fields = Array.from({ length: 40 }, (_, i) => String(i))
  fields[0] = state
  fields[19] = String(ticks)
  writeFileSync(join(root, `proc/${pid}/stat`), `${pid} (a) b (c) S 1) ${fields.join(' ')}\n`)
}
const removeProcess = (pid: number): void => rmSync(join(root, `proc/${pid}`), { recursive: true })

function watching(isGoingDown?: () => Promise<boolean>): GuardedCommandWatch {
  watch = startGuardedCommandWatch({
    root,
    pollMs: 5,
    onExit: (process, code) => finished.push([process, code]),
    ...(isGoingDown === undefined ? {} : { isGoingDown }),
  })
  return watch
}

describe('the process of a guarded command', () => {
  it('counts as finished if it has exited, is a zombie, or its PID was reused', async () => {
    for (const change of [
      () => removeProcess(7),
      () => writeStat(7, 2_000),
      () => writeStat(7, 1_000, 'Z'),
    ]) {
      writeStat(7, 1_000)
      finished.length = 0
      watching().watch('7 1000')
      await new Promise((resolve) => setImmediate(resolve))
      expect(finished).toEqual([])
      change()
      await eventually(() => expect(finished).toEqual([['7 1000', null]]))
      watch?.stop()
    }
  })

  it('has its exit code recorded, whether the daemon receives the code before or after the process exits', async () => {
    writeStat(7, 1_000)
    const one = watching()
    one.watch('7 1000')
    one.ended('7 1000', 3)
    removeProcess(7)
    await eventually(() => expect(finished).toEqual([['7 1000', 3]]))
    one.watch('8 1000')
    await eventually(() => expect(finished).toContainEqual(['8 1000', null]))
    one.ended('8 1000', 1)
    await eventually(() => expect(finished).toContainEqual(['8 1000', 1]))
  })

  it('does not count as finished while the machine is shutting down', async () => {
    let isGoingDown = true
    let asked = 0
    watching(async () => {
      asked += 1
      return isGoingDown
    }).watch('7 1000')
    await eventually(() => expect(asked).toBeGreaterThan(3))
    expect(finished).toEqual([])
    isGoingDown = false
    await eventually(() => expect(finished).toHaveLength(1))
  })

  it.each(['run/systemd/shutdown/scheduled', 'run/openrc/rc.stopping'])(
    'does not count as finished while the file /%s shows that a shutdown is pending',
    async (file) => {
      mkdirSync(join(root, file, '..'), { recursive: true })
      writeFileSync(join(root, file), '')
      watching().watch('7 1000')
      let rounds = 0
      await eventually(() => {
        rounds += 1
        expect(rounds).toBeGreaterThan(3)
      })
      expect(finished).toEqual([])
      rmSync(join(root, file))
      await eventually(() => expect(finished).toHaveLength(1))
    },
  )

  it('does not count as finished while logind is preparing a shutdown, even if systemd still reports "running"', async () => {
    const answer = (program: string, text: string): void =>
      writeFileSync(join(root, 'bin', program), `#!/bin/sh\necho ${text}\n`, { mode: 0o755 })
    for (const directory of ['bin', 'run/systemd/system'])
      mkdirSync(join(root, directory), { recursive: true })
    vi.stubEnv('PATH', join(root, 'bin'))
    onTestFinished(() => void vi.unstubAllEnvs())
    answer('systemctl', 'running')
    answer('busctl', 'b true')
    expect(await isShuttingDown(root)).toBe(true)
    answer('busctl', 'b false')
    expect(await isShuttingDown(root)).toBe(false)
    // Without logind's tools, only the state of systemd is available.
    rmSync(join(root, 'bin/busctl'))
    expect(await isShuttingDown(root)).toBe(false)
    answer('systemctl', 'stopping')
    expect(await isShuttingDown(root)).toBe(true)
  })

  it('is identified by its PID and start time while it is alive', async () => {
    const child = spawn('sleep', ['60'])
    await new Promise((resolve) => child.once('spawn', resolve))
    const name = processIdentity(child.pid ?? 0)
    expect(name).toMatch(new RegExp(`^${child.pid} \\d+$`))
    expect(isProcessAlive(name ?? '')).toBe(true)
    child.kill()
    await new Promise((resolve) => child.once('exit', resolve))
    expect(isProcessAlive(name ?? '')).toBe(false)
    expect(processIdentity(child.pid ?? 0)).toBeNull()
  })
})

describe('reading the kernel’s boot ID', () => {
  it('returns a UUID, or null if the boot_id file is missing or malformed', () => {
    expect(bootId()).toMatch(/^[0-9a-f-]{36}$/)
    expect(bootId(root)).toBeNull()
    mkdirSync(join(root, 'proc/sys/kernel/random'), { recursive: true })
    writeFileSync(join(root, 'proc/sys/kernel/random/boot_id'), 'not an ID\n')
    expect(bootId(root)).toBeNull()
  })
})

it('a machine counts as shutting down if logind and systemd do not respond', async () => {
  mkdirSync(join(root, 'run/systemd/system'), { recursive: true })
  mkdirSync(join(root, 'bin'))
  for (const program of ['busctl', 'systemctl'])
    writeFileSync(join(root, 'bin', program), '#!/bin/sh\nexec /bin/sleep 600\n', { mode: 0o755 })
  vi.stubEnv('PATH', join(root, 'bin'))
  onTestFinished(() => void vi.unstubAllEnvs())
  shortenSleeps()

  expect(await isShuttingDown(root)).toBe(true)
})
