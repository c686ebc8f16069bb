import { spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { isProcessAlive, processIdentity } from '../../../../src/host/os/guarded-commands/process-identity.ts'
import {
  type GuardedCommandWatch,
  isShuttingDown,
  startGuardedCommandWatch,
} from '../../../../src/host/os/guarded-commands/watch.ts'
import { bootId } from '../../../../src/host/state/identity/fingerprint.ts'
import { eventually } from '../../../eventually.ts'

let root = ''
let watch: GuardedCommandWatch | null = null
const over: [string, number | null][] = []
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'muster-errand-'))
  over.length = 0
})
afterEach(() => {
  watch?.stop()
  rmSync(root, { recursive: true, force: true })
})

/** As in proc(5), with a name that imitates further fields. */
function runs(pid: number, ticks: number, state = 'S'): void {
  mkdirSync(join(root, `proc/${pid}`), { recursive: true })
  const fields = Array.from({ length: 40 }, (_, i) => String(i))
  fields[0] = state
  fields[19] = String(ticks)
  writeFileSync(join(root, `proc/${pid}/stat`), `${pid} (a) b (c) S 1) ${fields.join(' ')}\n`)
}
const ends = (pid: number): void => rmSync(join(root, `proc/${pid}`), { recursive: true })

function watching(isGoingDown?: () => Promise<boolean>): GuardedCommandWatch {
  watch = startGuardedCommandWatch({
    root,
    pollMs: 5,
    onOver: (process, code) => over.push([process, code]),
    ...(isGoingDown === undefined ? {} : { isGoingDown }),
  })
  return watch
}

describe('the process of a command under an act', () => {
  it('is over when it is gone, also where its number has passed on to another, or nobody buries it', async () => {
    for (const change of [() => ends(7), () => runs(7, 2_000), () => runs(7, 1_000, 'Z')]) {
      runs(7, 1_000)
      over.length = 0
      watching().watch('7 1000')
      await new Promise((resolve) => setImmediate(resolve))
      expect(over).toEqual([])
      change()
      await eventually(() => expect(over).toEqual([['7 1000', null]]))
      watch?.stop()
    }
  })

  it('is over with the code that was said of it, before its end was seen or after', async () => {
    runs(7, 1_000)
    const one = watching()
    one.watch('7 1000')
    one.ended('7 1000', 3)
    ends(7)
    await eventually(() => expect(over).toEqual([['7 1000', 3]]))
    one.watch('8 1000')
    await eventually(() => expect(over).toContainEqual(['8 1000', null]))
    one.ended('8 1000', 1)
    await eventually(() => expect(over).toContainEqual(['8 1000', 1]))
  })

  it('is not over while the machine is on its way down', async () => {
    let isGoingDown = true
    let asked = 0
    watching(async () => {
      asked += 1
      return isGoingDown
    }).watch('7 1000')
    await eventually(() => expect(asked).toBeGreaterThan(3))
    expect(over).toEqual([])
    isGoingDown = false
    await eventually(() => expect(over).toHaveLength(1))
  })

  it.each(['run/systemd/shutdown/scheduled', 'run/openrc/rc.stopping'])(
    'waits while there is %s',
    async (file) => {
      mkdirSync(join(root, file, '..'), { recursive: true })
      writeFileSync(join(root, file), '')
      watching().watch('7 1000')
      let rounds = 0
      await eventually(() => {
        rounds += 1
        expect(rounds).toBeGreaterThan(3)
      })
      expect(over).toEqual([])
      rmSync(join(root, file))
      await eventually(() => expect(over).toHaveLength(1))
    },
  )

  it('waits while logind has the order to reboot, and systemd does not know of it yet', async () => {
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
    // A machine without logind's tools has only systemd's word.
    rmSync(join(root, 'bin/busctl'))
    expect(await isShuttingDown(root)).toBe(false)
    answer('systemctl', 'stopping')
    expect(await isShuttingDown(root)).toBe(true)
  })

  it('of this very machine is known by its number and start, as long as it lives', async () => {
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

describe('the boot', () => {
  it('has an ID of the kernel’s, and none where that says nothing of use', () => {
    expect(bootId()).toMatch(/^[0-9a-f-]{36}$/)
    expect(bootId(root)).toBeNull()
    mkdirSync(join(root, 'proc/sys/kernel/random'), { recursive: true })
    writeFileSync(join(root, 'proc/sys/kernel/random/boot_id'), 'not an ID\n')
    expect(bootId(root)).toBeNull()
  })
})
