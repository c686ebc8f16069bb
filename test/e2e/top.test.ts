import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { execa } from 'execa'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { type LocalApiServer, startLocalApi } from '../../src/host/api/server.ts'
import { testDirectory } from '../directories.ts'
import { eventually } from '../eventually.ts'
import { busyStatus } from '../features/dashboard/busy.ts'
import { FakeDaemon } from '../host/api/fixtures.ts'

const PROGRAM = join(import.meta.dirname, '../../src/main.ts')

let directory: string
let daemon: FakeDaemon
let server: LocalApiServer
beforeEach(async () => {
  directory = testDirectory()
  daemon = new FakeDaemon(busyStatus())
  server = await startLocalApi({ socketPath: join(directory, 'api'), view: daemon, groupFile: '/dev/null' })
  // The tmux server keeps running, and would hold the pipes open.
  const options = { stdio: 'ignore', env: { TERM: 'xterm-256color', LANG: 'C.UTF-8', NO_COLOR: '' } } as const
  await execa(
    'tmux',
    ['-f', '/dev/null', ...at(), 'new-session', '-d', '-x', '100', '-y', '30', SHELL],
    options,
  )
  await see(/^shell> *$/m)
})
afterEach(async () => {
  await execa('tmux', [...at(), 'kill-server'], { reject: false })
  await server?.close()
})

/** Set the prompt here, because an intermediate shell may drop PS1 from the environment. */
const SHELL = "env PS1='shell> ' sh"
const at = () => ['-S', join(directory, 'tmux')]
const tmux = (...words: string[]) => execa('tmux', [...at(), ...words])
const keys = (...names: string[]) => tmux('send-keys', ...names)
const screen = async (...flags: string[]) => (await tmux('capture-pane', '-p', ...flags)).stdout.trimEnd()
const see = (text: string | RegExp) => eventually(async () => expect(await screen()).toMatch(text))

const begin = async (env = '') => {
  await keys(
    `clear; echo before; ${env} ${process.execPath} ${PROGRAM} top --socket ${directory}/api`,
    'Enter',
  )
  await see(/q quit/)
}
/** Checks that the screen contents, the cursor and line mode are restored. */
const restored = async () => {
  await see(/before\n[\s\S]*shell> *$/)
  expect(await screen()).not.toContain('q quit')
  expect((await tmux('display', '-p', '#{cursor_flag} #{alternate_on}')).stdout).toBe('1 0')
  await keys('stty -a | grep -qw -- -icanon || echo "lines again"', 'Enter')
  await see(/^lines again$/m)
}

describe('`muster top` in a terminal', () => {
  it('redraws the screen after cluster changes, key presses and resizing, and restores the terminal on exit', async () => {
    await begin()
    expect(await screen('-e')).toContain('\x1b[31m')
    expect(await screen()).toContain('<img src=x onerror=')
    daemon.answers.set('12D3KooWBravo', async function* () {
      yield { at: null, source: 'k3s', level: null, text: 'words \x1b[2J of k3s', fields: {} }
    })
    await keys('Down', 'l')
    await see(/^log of rack-2\n\n- +k3s +words of k3s$/m)
    await keys('Escape')
    await see(/^id +12D3KooWBravo$/m)
    await keys('Escape')
    daemon.current = { ...busyStatus(), problems: [], waitingFor: ['the test to end'] }
    await see(/waiting for +the test to end/)
    await tmux('resize-window', '-x', '70', '-y', '10')
    await eventually(async () => expect((await screen()).split('\n')).toHaveLength(10))
    await see(/^shop-12[\s\S]*> rack-2[\s\S]*q quit[^\n]*$/)
    await keys('q')
    await restored()
  })

  it.each(['TERM', 'HUP', 'INT', 'QUIT'])('restores the terminal on SIG%s', async (signal) => {
    await begin()
    const { stdout } = await execa('pgrep', ['-f', `top --socket ${directory}/api`])
    process.kill(Number(stdout.split('\n').at(-1)), `SIG${signal}`)
    await restored()
  })

  it('is suspended by Ctrl-Z, and redraws the screen after the shell’s `fg` command', async () => {
    await begin()
    await keys('C-z')
    await see(/before\n[\s\S]*Stopped[\s\S]*shell> *$/)
    await keys('fg', 'Enter')
    await see(/^shop-12[\s\S]*q quit/)
    await keys('C-c')
    await restored()
  })

  it('ignores Ctrl-Z when not running under a shell with job control', async () => {
    const line = `${process.execPath} ${PROGRAM} top --socket ${directory}/api`
    await tmux('respawn-pane', '-k', `exec ${line}`)
    await see(/q quit/)
    await keys('C-z')
    daemon.current = { ...busyStatus(), waitingFor: ['news after Ctrl-Z'] }
    await see(/news after Ctrl-Z/)
    expect((await tmux('display', '-p', '#{alternate_on}')).stdout).toBe('1')
  })

  it('restores the screen when it exits while following a log', async () => {
    daemon.answers.set('12D3KooWAlpha', async function* (_, signal) {
      while (!signal.aborted) {
        yield { at: null, source: 'k3s', level: null, text: 'a line', fields: {} }
        await sleep(20)
      }
    })
    await begin()
    await keys('l')
    await see(/a line/)
    await keys('q')
    await restored()
  })

  it('keeps the last cluster status on screen, and says that no daemon answers, if the daemon stops', async () => {
    await begin()
    await server.close()
    await see(/^shop-12[\s\S]*no daemon answers at/)
    await keys('q')
    await restored()
  })

  it('prints no colours if NO_COLOR is set, and does not switch to full-screen mode if TERM=dumb', async () => {
    await begin('NO_COLOR=1')
    expect(await screen('-e')).not.toContain('\x1b[')
    await keys('q')
    await restored()
    await begin('TERM=dumb')
    expect(await screen('-S', '-')).toMatch(/before\n[\s\S]*shop-12/)
    await keys('q')
    await see(/shell> *$/)
  })
})
