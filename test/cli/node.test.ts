import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { CLUSTER } from '../../sim/engine/defaults.ts'
import { lockBreakCommand } from '../../src/cli/lock.ts'
import { digest, nodeId } from '../../src/core/base/ids.ts'
import { deriveKeys, encodeToken, makeToken, pinToken, rotatedToken } from '../../src/core/base/token.ts'
import type { HistoryEntry } from '../../src/core/status/status.ts'
import { historyOfThree, node, readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { documentOf, run } from './run.ts'

const lab = useDaemon({ isStarted: true })
const at = (...words: string[]): string[] => [...words, '--socket', lab().socket]

describe('the muster CLI', () => {
  it.each([
    [['node', 'approve', 'rack-4'], { verb: 'approve', node: 'rack-4', as: 'agent' }],
    [['node', 'approve', 'rack-4', '--server'], { verb: 'approve', node: 'rack-4', as: 'server' }],
    [['node', 'promote', 'rack-4'], { verb: 'promote', node: 'rack-4' }],
    [['node', 'demote', 'rack-1', '--yes'], { verb: 'demote', node: 'rack-1' }],
    [['node', 'remove', 'rack-1', '--yes'], { verb: 'remove', node: 'rack-1' }],
    [['node', 'revoke', 'rack-1', '--yes'], { verb: 'revoke', node: 'rack-1' }],
    [['node', 'replace', 'rack-1', 'rack-4', '--yes'], { verb: 'replace', old: 'rack-1', new: 'rack-4' }],
    [['rollout', 'pause'], { verb: 'rollout', to: 'pause' }],
    [['rollout', 'resume'], { verb: 'rollout', to: 'resume' }],
    [['rollout', 'abort'], { verb: 'rollout', to: 'abort' }],
    [['rollout', 'rollback'], { verb: 'rollout', to: 'rollback' }],
    [
      ['rollout', 'rollback', '--accept-downtime'],
      { verb: 'rollout', to: 'rollback', limits: { acceptDowntime: true } },
    ],
    [['rollout', 'abort', '--os'], { verb: 'rollout', to: 'abort', kind: 'os' }],
  ])(
    'sends the command %j to the daemon, together with the reason given in --why',
    async (words, command) => {
      const ran = await run(at(...words, '--why', 'a new shop'))
      expect(ran).toEqual({ code: 0, stdout: 'done\n', stderr: '' })
      expect(lab().daemon.orders).toMatchObject([
        { command, by: { who: expect.stringContaining('@'), why: 'a new shop', operator: null } },
      ])
      expect(lab().daemon.orders[0]?.command).toEqual(command)
    },
  )

  it.each([['demote'], ['remove'], ['reset'], ['replace', 'rack-4']])(
    'repeats `node %s` while the machine is drained, and shows each new reason once',
    async (action, ...more) => {
      const reasons = ['waits for web', 'waits for web', 'waits for till']
      lab().daemon.order = async (_command, { drain }) => {
        const message = drain === 'poll' ? reasons.shift() : undefined
        if (message === undefined) return { ok: true, message: `done (${drain})`, hint: null, later: false }
        return { ok: false, message, hint: null, later: true, draining: true }
      }
      const words = at('node', action, 'rack-1', ...more, '--yes')
      const skipped = await run([...words, '--skip-drain'])
      expect(skipped.stdout + skipped.stderr).toContain('done (skip)')

      const { code, stdout, stderr } = await run(words)
      expect(code).toBe(0)
      expect(stderr.match(/waits for \w+/g)).toEqual(['waits for web', 'waits for till'])
      expect(stdout + stderr).toContain('done (poll)')
    },
  )

  it.each([['revoke'], ['remove'], ['reset'], ['replace', 'rack-4']])(
    'prints the daemon’s disk encryption warnings before `node %s` removes a machine',
    async (action, ...more) => {
      lab().daemon.departureWarnings = ({ leaving }) => ({ warnings: [`unprotected without ${leaving}`] })
      const words = at('node', action, 'rack-1', ...more)
      const warning = `unprotected without ${node(0).id}`
      expect((await run(words, { isInteractive: true, stdin: 'n\n' })).stderr).toContain(warning)
      expect(lab().daemon.orders).toEqual([])
      expect(await run([...words, '--yes'])).toMatchObject({
        code: 0,
        stderr: expect.stringContaining(warning),
      })
    },
  )

  it('exits with 1 and prints the daemon’s error and hint if the daemon refuses `node promote`', async () => {
    lab().daemon.answer = {
      ok: false,
      message: 'rack-9 is not known',
      hint: 'see `muster node list`',
      later: false,
    }
    const { code, stdout, stderr } = await run(at('node', 'promote', 'rack-9'))
    expect([code, stdout]).toEqual([1, ''])
    expect(stderr).toBe('muster: rack-9 is not known\n  hint: see `muster node list`\n')
    expect(documentOf(await run(at('node', 'promote', 'rack-9', '--json')))).toMatchObject({
      error: { code: 'MUSTER_E_REFUSED', hint: 'see `muster node list`' },
    })
  })

  it.each([['remove'], ['revoke'], ['demote']])(
    'requires --yes for `node %s` when it cannot prompt for confirmation',
    async (action) => {
      const { code, stderr } = await run(at('node', action, 'rack-1'))
      expect(code).toBe(2)
      expect(stderr).toContain('add --yes')
      expect(lab().daemon.orders).toEqual([])
    },
  )

  it('exits with 1 without prompting if `node demote`, `node replace` or `node revoke` names an unknown machine', async () => {
    for (const words of [
      ['demote', 'nuc-x'],
      ['replace', 'rack-1', 'nuc-x'],
      ['revoke', 'nuc-x'],
    ]) {
      const { code, stderr } = await run(at('node', ...words), { isInteractive: true, stdin: 'y\n' })
      expect([code, stderr]).toEqual([
        1,
        expect.stringMatching(/^muster: no machine is called nuc-x\n {2}hint: /),
      ])
    }
    expect(lab().daemon.orders).toEqual([])
    const left = {
      ...historyOfThree()[0],
      node: '12D3KooWGone',
      name: 'nuc-x',
      text: 'nuc-x has left the cluster',
    } as HistoryEntry
    lab().daemon.history = () => [left]
    expect((await run(at('node', 'revoke', 'nuc-x'), { isInteractive: true, stdin: 'y\n' })).code).toBe(0)
  })

  it('asks an interactive user for confirmation if `node promote` names a machine with high network latency', async () => {
    const status = readyStatus()
    const far = node(3, { role: 'agent', rttMs: 170 })
    lab().daemon.setStatus({ ...status, nodes: [...status.nodes.slice(0, 3), far] })
    const words = at('node', 'promote', 'rack-4')
    const declined = await run(words, { isInteractive: true, stdin: 'n\n' })
    expect(declined.code).toBe(1)
    expect(declined.stderr).toContain('rack-4 is 170 ms away from rack-1')
    expect(lab().daemon.orders).toEqual([])
    expect((await run(words, { isInteractive: true, stdin: 'y\n' })).code).toBe(0)
    expect((await run(words)).code).toBe(0)
    expect((await run([...words, '--yes'], { isInteractive: true })).code).toBe(0)
    expect(lab().daemon.orders).toHaveLength(3)
  })

  it('exits with 2 if the reason in --why is blank or longer than 256 characters', async () => {
    for (const [why, message] of [
      ['', '--why is blank'],
      ['   ', '--why is blank'],
      ['x'.repeat(257), '--why has 257 characters, but the limit is 256'],
    ] as const) {
      const { code, stderr } = await run(at('node', 'promote', 'rack-4', '--why', why))
      expect([code, stderr]).toEqual([2, expect.stringContaining(message)])
    }
    expect(lab().daemon.orders).toEqual([])
  })

  it('exits with 3 for `node promote` and `node remove` if no daemon is running', async () => {
    await lab().stop()
    expect((await run(at('node', 'promote', 'rack-4'))).code).toBe(3)
    expect((await run(at('node', 'remove', 'rack-4', '--yes'))).code).toBe(3)
  })
})

it('`muster node list` shows members and pending machines', async () => {
  const waiting = node(3, { role: 'pending', address: null, stage: null })
  const status = readyStatus()
  lab().daemon.setStatus({ ...status, nodes: [...status.nodes, waiting] })
  const { stdout } = await run(at('node', 'list'))
  expect(stdout).toMatch(/rack-4 +pending +- +- +yes +12D3KooWDelta/)
  expect(documentOf(await run(at('node', 'list', '--json')))).toMatchObject({
    apiVersion: 'muster/v1',
    nodes: expect.arrayContaining([waiting]),
  })
})

describe('managing disruption locks', () => {
  const act = { kind: 'join', node: 'rack-2', attempt: 5, ageMs: 65_000, by: null }

  it('`muster lock list` shows the held lock, and `muster lock break` asks the daemon to release the lock', async () => {
    lab().daemon.setStatus({ ...readyStatus(), act })
    expect((await run(at('lock', 'list'))).stdout).toMatch(/^5: join on rack-2, for /)
    expect((await run(at('lock', 'break', '--yes'))).code).toBe(0)
    expect(lab().daemon.orders[0]?.command).toEqual({ verb: 'act-break', attempt: 5 })
    expect((await run(at('lock', 'break', 'five', '--yes'))).code).toBe(2)
  })

  it('`muster lock list` shows the purpose of a lock for a settings change as "reconfigure" in text output and as "upgrade" in JSON', async () => {
    lab().daemon.setStatus({ ...readyStatus(), act: { ...act, kind: 'upgrade' } })
    expect((await run(at('lock', 'list'))).stdout).toMatch(/^5: reconfigure on rack-2, for /)
    expect(JSON.parse((await run(at('lock', 'list', '--json'))).stdout).acts[0].kind).toBe('upgrade')
  })

  it('`muster lock break` requires a lock number if two rebooting agents each hold a lock', async () => {
    const turns = [6, 7].map((attempt) => ({ ...act, kind: 'reboot', node: `rack-${attempt}`, attempt }))
    lab().daemon.setStatus({ ...readyStatus(), turns })
    expect((await run(at('lock', 'list'))).stdout).toMatch(/^6: reboot on rack-6, .*\n7: reboot on rack-7,/)
    const { code, stderr } = await run(at('lock', 'break', '--yes'))
    expect(code).toBe(2)
    expect(stderr).toContain('give the number of the lock')
    expect((await run(at('lock', 'break', '7', '--yes'))).code).toBe(0)
    expect(lab().daemon.orders[0]?.command).toEqual({ verb: 'act-break', attempt: 7 })
  })

  it('`muster lock break` does not describe another machine’s lock if the lock number is unknown', () => {
    const { command, question } = lockBreakCommand('6', { ...readyStatus(), act })
    expect(command).toEqual({ verb: 'act-break', attempt: 6 })
    expect(question).toContain('no lock 6')
    expect(question).not.toContain('rack-2')
  })

  it('`muster lock break` exits with 1 if no machine holds a lock', async () => {
    expect((await run(at('lock', 'list'))).stdout).toMatch(/^no disruption lock is held.*\n$/)
    expect((await run(at('lock', 'break', '--yes'))).code).toBe(1)
  })
})

describe('muster config apply', () => {
  const own = makeToken(new Uint8Array(32).fill(7), 3, 'shop-12', null)
  const text = encodeToken(own)
  const file = (more: string, token = `token: ${text}`): string => {
    const path = join(lab().directory, 'muster.yaml')
    writeFileSync(path, `muster:\n  ${token}\n  distribution: {kind: etcd}\n${more}`, { mode: 0o600 })
    return path
  }
  const settings = { ...CLUSTER, maxNodes: 1_000, distribution: 'etcd' } as const

  const { networkId } = deriveKeys(own)
  const id = digest('a'.repeat(64))
  const otherSecret = new Uint8Array(32).fill(8)
  const applyWith = async (token: string) => {
    const { daemon } = lab()
    daemon.planSettings = { index: 4, settings }
    daemon.current = { ...daemon.current, cluster: { ...daemon.current.cluster, id, networkId } }
    return await run(at('config', 'apply', '--yes', file('  admission: approve\n', token)))
  }

  it.each([
    ['has another cluster’s name and secret', makeToken(otherSecret, 3, 'shop-2', null)],
    ['has this cluster’s name but the wrong secret', makeToken(otherSecret, 3, 'shop-12', null)],
    ['is pinned to a different cluster', pinToken(own, 'b'.repeat(64))],
  ])('refuses a configuration file whose network token %s', async (_, token) => {
    expect(await applyWith(`token: ${encodeToken(token)}`)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('but this cluster is shop-12'),
    })
    expect(lab().daemon.orders).toEqual([])
  })

  it('exits with 2 if the network token in the configuration file is truncated', async () => {
    expect((await applyWith(`token: ${text.slice(0, -1)}`)).code).toBe(2)
  })

  it.each([
    ['a configuration file with the cluster’s original network token', `token: ${text}`],
    [
      'a file with the cluster’s new network token after a token rotation',
      `token: ${encodeToken(rotatedToken(own, otherSecret, id, networkId))}`,
    ],
    ['a configuration file without a network token', ''],
  ])('accepts %s', async (_, token) => {
    const { code, stderr } = await applyWith(token)
    expect([code, stderr.includes('token')]).toEqual([0, false])
    expect(lab().daemon.orders).toMatchObject([{ command: { settings: { admission: 'approve' } } }])
  })

  it('leaves the cluster’s operator keys unchanged unless the configuration file sets `operators`', async () => {
    const keys = [nodeId('12D3KooWSUVJDGZoXiYxRE4TbNL2Q5mi6S1mSK2Yc4KHd22gQnMe')]
    lab().daemon.planSettings = { index: 4, settings: { ...settings, operators: keys } }
    const changes = async (more: string) =>
      documentOf(await run(at('config', 'apply', '--dry-run', '--json', file(more))))
    expect(await changes('')).toEqual({ changed: false, settings: [] })
    expect(await changes('  operators: []\n')).toMatchObject({ settings: [{ key: 'operators', to: [] }] })
  })

  it('previews a change if --dry-run is given, and applies the change if --yes is given', async () => {
    lab().daemon.planSettings = { index: 4, settings }
    const path = file('  admission: approve\n')
    expect((await run(at('config', 'apply', '--dry-run', path))).stdout).toBe('  admission: open → approve\n')
    expect(
      lab()
        .daemon.orders.splice(0)
        .filter(({ command }) => !('dryRun' in command)),
    ).toEqual([])
    expect((await run(at('config', 'apply', '--yes', path))).code).toBe(0)
    expect(lab().daemon.orders[0]?.command).toEqual({
      verb: 'config',
      settings: { admission: 'approve' },
      acceptDowntime: false,
    })
    expect(lab().daemon.orders[0]?.by.why).toBe('changed: admission; admission set to approve')
  })

  it('labels a setting "reset to the default" in a dry run with --prune if the configuration file omits that setting', async () => {
    lab().daemon.planSettings = { index: 4, settings: { ...settings, servers: 3, maxNodes: 9 } }
    const { stdout } = await run(at('config', 'apply', '--dry-run', '--prune', file('  max_nodes: 1000\n')))
    expect(stdout).toBe(
      '  servers: 3 → auto (reset to the default: no file sets it)\n  max_nodes: 9 → 1000\n',
    )
  })

  it('prints "nothing to change" for a file that was exported from the cluster with `muster config print --plan`', async () => {
    lab().daemon.planSettings = { index: 4, settings: { ...settings, admission: 'approve', servers: 3 } }
    const own = file('')
    const printed = await run(at('config', 'print', '--plan', '--config', own))
    const [saved = ''] = /\S+zz-plan\.yaml/.exec(printed.stderr) ?? []
    writeFileSync(saved, printed.stdout, { mode: 0o600 })
    expect((await run(at('config', 'apply', own, saved))).stdout).toMatch(/nothing to change/)
  })

  it('prints "nothing to change" and requests no change if the configuration file matches the cluster’s settings', async () => {
    lab().daemon.planSettings = { index: 4, settings }
    expect((await run(at('config', 'apply', file('')))).stdout).toMatch(/nothing to change/)
    expect(
      lab()
        .daemon.orders.splice(0)
        .filter(({ command }) => !('dryRun' in command)),
    ).toEqual([])
  })

  it('accepts a configuration even if its `events.key_file` is missing on the computer that runs the CLI', async () => {
    lab().daemon.planSettings = { index: 4, settings }
    const events = '  events: {webhook: "https://alerts.example.org/x", key_file: /etc/muster/webhook-key}\n'
    const path = file(`  admission: approve\n${events}`)
    expect((await run(at('config', 'apply', '--dry-run', path))).stdout).toBe('  admission: open → approve\n')
  })

  it('names every key that it ignores, with its line and the way to set it', async () => {
    lab().daemon.planSettings = { index: 4, settings }
    const ignored = [
      'events: {webhook: "https://ntfy.sh/secret-topic"}',
      'backups: {every: 6h, s3: "https://s3.example.org/shop", s3_credentials_file: keys}',
      'remote: {rendezvous: [relay.example.org]}',
      'settle: 5s',
    ]
    const path = file(['admission: approve', ...ignored].map((line) => `  ${line}\n`).join(''))
    const { stderr } = await run(at('config', 'apply', '--dry-run', path))
    const named = [...stderr.matchAll(/:\d+: muster\.(\S+) is ignored: (.*)/g)]
    expect(Object.fromEntries(named.map(([, key, way]) => [key, way]))).toEqual({
      'events.webhook': expect.stringContaining('`muster events webhook set`'),
      'backups.s3': expect.stringContaining('`muster snapshot bucket set`'),
      'backups.s3_credentials_file': expect.stringContaining('`muster snapshot bucket set`'),
      'backups.every': expect.stringContaining('each machine’s own configuration'),
      'remote.rendezvous': expect.stringContaining('each machine’s own configuration'),
      settle: expect.stringContaining('while a cluster forms'),
    })
    expect(stderr).not.toContain('secret-topic')
  })

  it('exits with 2 if the configuration file has a misspelt key', async () => {
    lab().daemon.planSettings = { index: 4, settings }
    const { code, stderr } = await run(at('config', 'apply', '--yes', file('  admision: approve\n')))
    expect(code).toBe(2)
    expect(stderr).toContain('admission')
  })

  it('exits with 1 if the cluster has not formed yet', async () => {
    expect((await run(at('config', 'apply', '--yes', file('')))).code).toBe(1)
  })
})
