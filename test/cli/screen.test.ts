import { stripVTControlCharacters } from 'node:util'
import { describe, expect, it } from 'vitest'
import type { Link } from '../../src/cli/network-interfaces.ts'
import { extractLastRun, parseFirstError } from '../../src/cli/screen/screen.ts'
import { type ScreenInfo, screenText } from '../../src/cli/screen/screen-text.ts'
import type { StatusProblem } from '../../src/core/status/status.ts'
import { TOKEN } from '../config/config-files.ts'
import { formingStatus, readyStatus } from '../host/api/fixtures.ts'
import { NOW, run } from './run.ts'

const nic = (name: string, ips: readonly string[], more: Partial<Link> = {}): Link => ({
  ...{ name, address: '52:54:00:00:00:01', kind: null, isConnected: true, ips },
  ...more,
})
const FACTS: ScreenInfo = {
  name: 'rack-1',
  links: [nic('enp3s0', ['192.0.2.11/24'])],
  muster: { kind: 'running', status: formingStatus() },
  cloudConfig: null,
}
const shown = (more: Partial<ScreenInfo>): string =>
  stripVTControlCharacters(screenText({ ...FACTS, ...more }, NOW))

function withProblems(...given: readonly Partial<StatusProblem>[]): Partial<ScreenInfo> {
  const usual = { code: 'network.no-interface', severity: 'error', message: '', hint: '' } as const
  const problems = given.map((each) => ({ ...usual, since: NOW.toISOString(), ...each }))
  return { muster: { kind: 'running', status: { ...readyStatus(), problems } } }
}

describe('the status screen on a machine’s console', () => {
  it('shows the host name, the physical network interfaces, and how many more machines are needed for bootstrap', () => {
    const links = [
      nic('enp4s0', [], { isConnected: false }),
      nic('enp3s0', ['169.254.7.7/16']),
      nic('cni0', ['10.42.0.1/24'], { kind: 'bridge' }),
      nic('veth1', [], { kind: 'veth' }),
    ]
    expect(`\n${shown({ links })}`).toMatchInlineSnapshot(`
      "
      rack-1   2026-01-02 03:05 UTC
      enp3s0  52:54:00:00:00:01  169.254.7.7/16 (no answer from DHCP)
      enp4s0  52:54:00:00:00:01  not connected

      shop-12: forming, 2 of 3 machines discovered
      this machine rack-1 is forming the cluster
      its ID is 12D3KooWAlpha
      waiting for 1 more machine: 2 of 3 are here, for 40 s

      "
    `)
  })

  it('shows a Kubernetes cluster without problems in green, although it requests no health reports', () => {
    const status = { ...readyStatus(), distribution: { ...readyStatus().distribution, kind: 'k3s' } }
    expect(screenText({ ...FACTS, muster: { kind: 'running', status } }, NOW)).toContain('\x1b[32mformed')
  })

  it('shows only the most severe problem and its hint, followed by the number of other problems', () => {
    const text = shown(
      withProblems({ severity: 'warning', message: 'slight' }, { message: 'grave', hint: 'fix it' }),
    )
    expect(text).toMatch(/error: grave.*\n {2}hint: fix it\nand 1 more/)
    expect(text).not.toContain('slight')
  })

  it('hides secrets, and neutralises terminal and agetty escape sequences', () => {
    const message = `\x1b]0;x\x07\x1b[2J\x9b2J \\e[2J \\S{X} ${TOKEN} password=hunter2 https://a:hunter3@b`
    const text = screenText({ ...FACTS, ...withProblems({ message }) }, NOW)
    expect(text).not.toMatch(/hunter|muster1/)
    expect(text.replace(/\p{Cc}\[\d+m|\n|\\\\/gu, '')).not.toMatch(/[\p{Cc}\\]/u)
  })

  it('fits 80 columns and 25 rows including the login prompt, even with long messages', () => {
    const long = { message: 'word '.repeat(300), hint: 'x'.repeat(300).concat(' word'.repeat(300)) }
    const status = { ...formingStatus(), waitingFor: [long.message] }
    const usual = { code: 'network.no-interface', severity: 'error', since: NOW.toISOString() } as const
    const problems = [1, 2].map(() => ({ ...usual, ...long }))
    const links = Array.from({ length: 9 }, (_, i) => nic(`eth${i}`, Array(9).fill('2001:db8::1/64')))
    const lines = shown({
      links,
      muster: { kind: 'running', status: { ...status, problems } },
      cloudConfig: long,
    })
    expect(lines.split('\n').length).toBeLessThanOrEqual(24)
    expect(lines).not.toMatch(/.{80}/)
  })

  it('shows the daemon’s last error if muster does not start', async () => {
    const { stderr } = await run(['config', 'check', '/nowhere/muster.yaml'])
    const why = parseFirstError(`muster: an older error\n{"level":"info"}\n${stderr}muster: a second one\n`)
    expect(why).toEqual({
      message: '/nowhere/muster.yaml: does not exist',
      hint: expect.stringContaining('name'),
    })
    expect(shown({ muster: { kind: 'away', why: why ?? { message: '', hint: '' } } })).toContain(
      'muster is not running: /nowhere/muster.yaml: does not exist\n  hint: correct the name',
    )
  })

  it('shows only the configuration error from the daemon’s latest start, not errors from earlier starts', () => {
    const journal = [
      ['a', 'muster: shop.yaml:4: muster.distrbution: unknown key'],
      ['a', '  hint: did you mean muster.distribution?'],
      ['b', 'muster: shop.yaml:5: muster.tokn: unknown key'],
      ['b', '  hint: did you mean muster.token?'],
    ].map(([_STREAM_ID, MESSAGE]) => `${JSON.stringify({ MESSAGE, _STREAM_ID })}\n`)
    expect(parseFirstError(extractLastRun(journal.join('')))).toEqual({
      message: 'shop.yaml:5: muster.tokn: unknown key',
      hint: 'did you mean muster.token?',
    })
  })
})
