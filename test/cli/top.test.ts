import { describe, expect, it } from 'vitest'
import { detectTerminal, displayWidth } from '../../src/cli/terminal/terminal.ts'
import { INITIAL_STATE, stateAfterKey, type TopState } from '../../src/cli/top/keys.ts'
import { type ScreenSize, screenLines, scrollRange } from '../../src/cli/top/screen.ts'
import { computeRates, type TopData } from '../../src/cli/top/top-data.ts'
import { nodeId } from '../../src/core/base/ids.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { eventually } from '../eventually.ts'
import { busyStatus } from '../features/dashboard/busy.ts'
import { historyOfThree, node, readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { run, Screen } from './run.ts'

const seen = (status: StatusDocument = readyStatus(), more: Partial<TopData> = {}): TopData => ({
  ...{
    status,
    health: null,
    isRemote: false,
    daemonError: null,
    history: historyOfThree(),
    traffic: [],
    rates: new Map(),
    log: [],
  },
  ...more,
})
const screenSize = (rows = 30, columns = 100, env = {}): ScreenSize => ({
  rows,
  terminal: detectTerminal({ isTTY: true, columns, write: () => true }, env),
  now: new Date('2026-01-02T03:06:05.678Z'),
})
const plainScreen = (rows?: number, columns?: number) => screenSize(rows, columns, { NO_COLOR: '1' })
const statusWithNodes = (count: number) => ({
  ...readyStatus(),
  nodes: Array.from({ length: count }, (_, at) => node(at)),
})
/** Returns the state after these key presses, or null if a key quit the program. */
const stateAfter = (data: TopData, size: ScreenSize, ...keys: readonly string[]): TopState | null =>
  keys.reduce<TopState | null>(
    (state, key) => (state === null ? null : stateAfterKey(state, key, scrollRange(data, state, size))),
    INITIAL_STATE,
  )
const shown = (data: TopData, size: ScreenSize, ...keys: readonly string[]): string =>
  screenLines(data, stateAfter(data, size, ...keys) ?? INITIAL_STATE, size).join('\n')

describe('the screen of muster top', () => {
  it('shows the machines, traffic and history of a healthy cluster', () => {
    const rates = new Map([['12D3KooWBravo', { received: 2_100_000, sent: 940 }]])
    expect(shown(seen(readyStatus(), { rates }), plainScreen(18)).split('\n')).toEqual([
      'shop-12: formed, 4 of 4 machines, leader rack-2; this machine rack-1 (server, 10.86.0.1) is ready',
      'The cluster works. There is no health report from rack-2, rack-3, rack-4 yet.',
      'datastore  etcd 3.4.23, healthy: rack-1, rack-2, rack-3',
      'plan       14 of term 2, cluster 4f1d9a0c4f1d',
      '',
      '  machine  role    stage  seen   path     address    in        out',
      '> rack-1   server  ready  alive           10.86.0.1                     this machine',
      '  rack-2   server  ready  alive  direct   10.86.0.2  2.1 MB/s  940 B/s  leader',
      '  rack-3   server  ready  alive  direct   10.86.0.3',
      '  rack-4   agent   ready  alive  relayed  10.86.0.4',
      '',
      'latest',
      '2026-01-02 03:04:09Z rack-2 joined',
      '2026-01-02 03:04:05Z rack-1 initialises',
      '-                    founded by rack-1, rack-2, rack-3',
      '',
      '',
      'q quit  ↑↓ choose  Enter details  l log  p problems  h history  / filter  ? help',
    ])
  })

  it('shows a rollout’s progress bar, the machine being changed, and the cluster’s problems with their hints', () => {
    const text = shown(seen(busyStatus()), plainScreen())
    expect(text).toContain('progress     [########......................] 1 of 4')
    expect(text).toContain('rack-3 it reboots')
    expect(text).toMatch(/error: two servers are silent .*\n.*\n {2}hint: switch them on/)
  })

  it.each([
    [8, 40],
    [15, 60],
    [24, 80],
    [60, 200],
  ])('fits into %d rows of %d columns, and keeps the selected machine visible', (rows, columns) => {
    const busy = seen({ ...busyStatus(), nodes: statusWithNodes(300).nodes })
    for (const keys of [[], ['end'], ['down', 'down']]) {
      const lines = shown(busy, screenSize(rows, columns), ...keys).split('\n')
      expect(lines).toHaveLength(rows)
      for (const line of lines) expect(displayWidth(line)).toBeLessThanOrEqual(columns)
      expect(lines.some((line) => line.includes('> rack-'))).toBe(true)
    }
  })

  it('has no colours with NO_COLOR or a dumb terminal', () => {
    expect(shown(seen(busyStatus()), screenSize())).toContain('\x1b[')
    for (const env of [{ NO_COLOR: '1' }, { TERM: 'dumb' }])
      expect(shown(seen(busyStatus()), screenSize(30, 100, env))).not.toContain('\x1b')
  })

  it('keeps the last status and shows an error if the daemon stops responding', () => {
    const text = shown(seen(readyStatus(), { daemonError: 'no daemon answers' }), plainScreen())
    expect(text).toMatch(/rack-2[\s\S]*\nno daemon answers$/)
  })

  it('computes each peer’s traffic rate from two byte counter samples, and omits a peer whose counter was reset', () => {
    const peer = (id: string, receivedBytes: number) => ({
      ...{ id: nodeId(id), handshakeS: null, receivedBytes, sentBytes: 0 },
    })
    const rates = computeRates(
      [peer('a', 100), peer('b', 900)],
      [peer('a', 300), peer('b', 10), peer('c', 5)],
      2,
    )
    expect([...rates]).toEqual([['a', { received: 100, sent: 0 }]])
  })
})

describe('keyboard input in muster top', () => {
  it('opens the selected machine’s details on Enter and its log on "l", and goes back one view on Escape', () => {
    const log = Array.from({ length: 100 }, (_, at) => `line ${at}`)
    const data = seen(readyStatus(), { log })
    const at = plainScreen(12)
    expect(shown(data, at, 'down', 'return')).toMatch(
      /^rack-2, 1 to 9 of 10\n[\s\S]*\naddress {4}10\.86\.0\.2\n/,
    )
    expect(shown(data, at, 'j', 'l')).toMatch(/^log of rack-2, 92 to 100 of 100\n[\s\S]*\nline 99\n/)
    expect(shown(data, at, 'j', 'l', 'up', 'up')).toMatch(/\nline 97\n(?!line)/)
    expect(stateAfter(data, at, 'j', 'l', 'escape')).toMatchObject({
      view: 'machine',
      machine: '12D3KooWBravo',
    })
    expect(stateAfter(data, at, 'j', 'l', 'escape', 'escape')).toMatchObject({ view: 'cluster' })
  })

  it('opens the details or log of the matching machine if the user presses Enter or "l" after a search', () => {
    const data = seen()
    for (const key of ['return', 'l']) {
      const state = stateAfter(data, plainScreen(), '/', 'a', 'g', 'e', 'n', 't', 'return', key)
      expect(state?.machine).toBe('12D3KooWDelta')
      expect(screenLines(data, state ?? INITIAL_STATE, plainScreen())[0]).toContain('rack-4')
    }
    expect(stateAfter(data, plainScreen(), '/', '~', 'return', 'l')?.view).toBe('cluster')
  })

  it('does not move the selection or scroll position beyond the first or last row of a list', () => {
    const data = seen(statusWithNodes(50))
    expect(stateAfter(data, plainScreen(), 'G', 'down', 'pagedown')?.machine).toBe('12D3KooWNode49')
    expect(stateAfter(data, plainScreen(), 'end', 'home', 'up')?.machine).toBe('12D3KooWAlpha')
    expect(stateAfter(data, plainScreen(), 'h', 'end', 'down')?.scroll).toBe(0)
    expect(
      stateAfter(seen({ ...readyStatus(), nodes: [] }), plainScreen(), 'down', 'return')?.machine,
    ).toBeNull()
  })

  it('filters the machine list by the search term that the user types after "/"', () => {
    const data = seen()
    const typed = ['/', 'A', 'g', 'x', 'backspace', 'e', 'n', 't']
    expect(shown(data, plainScreen(), ...typed)).toMatch(/\n\/Agent_/)
    expect(shown(data, plainScreen(), ...typed, 'return')).toMatch(
      /\(only with "Agent"\)\n> rack-4[^\n]*\n\n/,
    )
    expect(stateAfter(data, plainScreen(), '/', 'q', 'escape')).toEqual(INITIAL_STATE)
  })

  it.each(['q', 'f10', 'ctrl-c', '? q', '/ ctrl-c'])('quits the program on the key sequence "%s"', (keys) => {
    expect(stateAfter(seen(), plainScreen(), ...keys.split(' '))).toBeNull()
  })

  it('opens a help screen that lists the key bindings when the user presses "?"', () => {
    expect(shown(seen(), plainScreen(), '?')).toMatch(/^keys\n\n↑ ↓.*\nEnter/)
  })
})

describe('muster top', () => {
  const lab = useDaemon()
  const start = async () => {
    await lab().start()
    const terminal = { lines: '', press: (_: string): void => undefined }
    const running = run(['top', '--socket', lab().socket], {
      stdout: new Screen(true),
      isInteractive: true,
      env: { NO_COLOR: '1' },
      openFullScreen: (listener) => {
        terminal.press = listener.onKey
        const draw = (lines: readonly string[]): void => {
          terminal.lines = lines.join('\n')
        }
        return { draw, close: () => undefined }
      },
    })
    await eventually(() => expect(terminal.lines).toContain('rack-1'))
    return { terminal, running }
  }

  it('shows the status and quits on "q" even if the daemon never answers the request for traffic statistics', async () => {
    lab().daemon.traffic = () => new Promise(() => undefined)
    const { terminal, running } = await start()
    terminal.press('q')
    expect(await running).toMatchObject({ code: 0, stderr: '' })
  })

  it('requests the history of plan changes again if the first request fails', async () => {
    const { daemon } = lab()
    let asked = 0
    daemon.history = () => {
      asked += 1
      if (asked === 1) throw new Error('not now')
      return historyOfThree()
    }
    const { terminal, running } = await start()
    await eventually(() => expect(terminal.lines).toContain('rack-2 joined'))
    terminal.press('q')
    await running
  })

  it('shows the selected machine’s log when the user presses "l"', async () => {
    lab().daemon.answers.set('12D3KooWDelta', async function* () {
      yield { at: null, source: 'muster', level: 'info', text: 'words of rack-4', fields: {} }
    })
    const { terminal, running } = await start()
    for (const key of ['/', 'a', 'g', 'e', 'n', 't', 'return', 'l']) terminal.press(key)
    await eventually(() => expect(terminal.lines).toMatch(/^log of rack-4\n\n.*words of rack-4/))
    terminal.press('q')
    await running
  })
})

it('`muster top` exits with 2 and suggests `muster status --watch` if there is no terminal', async () => {
  const { code, stderr } = await run(['top'])
  expect(code).toBe(2)
  expect(stderr).toMatch(/no terminal, which `muster top` requires\n.*muster status --watch/)
})
