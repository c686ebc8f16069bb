import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { takeLock } from '../../src/host/state/lock.ts'
import { LOCK_FILE } from '../../src/host/state/store.ts'
import { useDaemon } from './daemon.ts'
import { documentOf, run } from './run.ts'

const lab = useDaemon()
let state: string

beforeEach(() => {
  state = join(lab().directory, 'state')
  mkdirSync(state)
  writeFileSync(join(state, 'identity'), 'precious')
})

const isUntouched = (): boolean => existsSync(join(state, 'identity'))

describe('muster reset --socket', () => {
  it('asks the daemon to reset the machine, and prints the daemon’s response', async () => {
    await lab().start()
    lab().daemon.answer = {
      ok: true,
      message: 'moved to aside-1, nothing was deleted',
      hint: null,
      later: false,
    }
    const { code, stdout, stderr } = await run(['reset', '--yes', '--socket', lab().socket])
    expect([code, stdout, stderr]).toEqual([0, 'moved to aside-1, nothing was deleted\n', ''])
    expect(lab().daemon.commands).toEqual(['reset'])
  })

  it('asks for confirmation with a prompt that names the machine to be reset', async () => {
    await lab().start()
    const argv = ['reset', '--socket', lab().socket]
    const { code, stderr } = await run(argv, { stdin: 'yes\n', isInteractive: true })
    expect(code).toBe(0)
    expect(stderr).toMatch(
      /^rack-1 \(server, 10\.86\.0\.1\) of the network shop-12 .* Nothing is deleted\.\nCluster shop-12: Continue\? /,
    )
    expect(lab().daemon.commands).toEqual(['reset'])
  })

  it.each(['n\n', '\n', '', 'yesterday\n', 'no\nyes\n'])(
    'resets nothing if the confirmation prompt reads %j from stdin instead of "y" or "yes"',
    async (stdin) => {
      await lab().start()
      const { code, stderr } = await run(['reset', '--socket', lab().socket], { stdin, isInteractive: true })
      expect(code).toBe(1)
      expect(stderr).toContain('nothing was changed')
      expect(lab().daemon.commands).toEqual([])
    },
  )

  it('exits with 2 and asks for --yes if run non-interactively', async () => {
    await lab().start()
    const { code, stderr } = await run(['reset', '--socket', lab().socket], { stdin: 'yes\n' })
    expect(code).toBe(2)
    expect(stderr).toContain('add --yes')
    expect(lab().daemon.commands).toEqual([])
  })

  it('exits with 1 and prints the daemon’s error if the daemon refuses the reset', async () => {
    await lab().start()
    lab().daemon.answer = { ok: false, message: 'the disk is full', hint: null, later: false }
    const ran = await run(['reset', '--yes', '--socket', lab().socket, '--json'])
    expect(ran.code).toBe(1)
    expect(documentOf(ran)).toMatchObject({
      error: { code: 'MUSTER_E_REFUSED', message: 'the disk is full' },
    })
  })

  it('exits with 3 and leaves the state directory untouched if no daemon listens on the socket', async () => {
    const env = { MUSTER_STATE: state }
    expect((await run(['reset', '--yes', '--socket', lab().socket], { env })).code).toBe(3)
    expect(isUntouched()).toBe(true)
  })
})

describe('`muster reset` in offline mode (without the daemon)', () => {
  it('moves the state directory’s contents into a timestamped subdirectory, and prints that subdirectory’s path', async () => {
    const { code, stdout, stderr } = await run(['reset', '--yes', '--state', state])
    expect([code, stderr]).toEqual([0, ''])
    const aside = join(state, 'aside-2026-01-02T03-05-00.000Z')
    expect(stdout).toMatch(new RegExp(`^moved to ${aside}, nothing was deleted: identity; `))
    expect(readFileSync(join(aside, 'identity'), 'utf8')).toBe('precious')
    expect(isUntouched()).toBe(false)
  })

  it('resets the state directory named in the configuration file if --state is not given', async () => {
    const token = (await run(['token', 'new', '--expect', '3', '--network', 'a'])).stdout.trim()
    const config = join(lab().directory, 'muster.yaml')
    writeFileSync(config, `muster: {token: ${token}, distribution: {kind: none}, state: ${state}}\n`, {
      mode: 0o600,
    })
    const env = { MUSTER_CONFIG: config, MUSTER_SOCKET: lab().socket }
    const ran = await run(['reset', '--yes', '--json'], { env })
    expect(documentOf(ran)).toEqual({
      ok: true,
      message: expect.stringContaining(`moved to ${state}/aside-`),
    })
    expect(isUntouched()).toBe(false)
  })

  it('asks for confirmation before it moves the contents of the state directory', async () => {
    const argv = ['reset', '--state', state]
    const declined = await run(argv, { stdin: 'n\n', isInteractive: true })
    expect(declined.code).toBe(1)
    expect(declined.stderr).toContain(`everything in ${state} is moved aside`)
    expect(isUntouched()).toBe(true)
    expect((await run(argv, { stdin: 'Y\n', isInteractive: true })).code).toBe(0)
    expect(isUntouched()).toBe(false)
  })

  it('says that no last backup is made if Kubernetes has run on the machine, also with --yes', async () => {
    mkdirSync(join(state, 'k3s'))
    const { code, stderr } = await run(['reset', '--yes', '--state', state])
    expect([code, stderr]).toEqual([0, expect.stringContaining('does not back up this machine’s volumes')])
  })

  it('exits with 0 and prints "there is no state to reset" if the state directory does not exist', async () => {
    const { code, stdout } = await run(['reset', '--yes', '--state', join(lab().directory, 'none')])
    expect([code, stdout]).toEqual([0, expect.stringContaining('there is no state to reset')])
  })

  it('refuses a state directory that a running daemon has locked', async () => {
    const lock = await takeLock(join(state, LOCK_FILE))
    const { code, stderr } = await run(['reset', '--yes', '--state', state])
    lock.release()
    expect(code).toBe(1)
    expect(stderr).toContain('in use by another muster')
    expect(stderr).toContain('stop the daemon first')
    expect(readdirSync(state).sort()).toEqual(['identity', LOCK_FILE].sort())
  })

  it('exits with 2 and suggests --state if there is no configuration file that names the state directory', async () => {
    expect((await run(['reset', '--yes', '--state', state, '--socket', lab().socket])).code).toBe(2)
    const env = { MUSTER_CONFIG: '/nonexistent.yaml', MUSTER_SOCKET: lab().socket }
    const unknown = await run(['reset', '--yes'], { env })
    expect(unknown.code).toBe(2)
    expect(unknown.stderr).toContain('muster reset --state')
    expect((await run(['reset', '--state', state])).code).toBe(2)
    expect(isUntouched()).toBe(true)
  })
})
