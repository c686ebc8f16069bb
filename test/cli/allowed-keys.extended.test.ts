import { readFileSync, writeFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { type AuthorizedKeys, parseAuthorizedKeys } from '../../src/core/base/settings.ts'
import { settingsBasisError } from '../../src/core/plan/basis.ts'
import { eventually } from '../eventually.ts'
import { useDaemon } from './daemon.ts'
import { laptop, startMember } from './remote-member.ts'
import { documentOf } from './run.ts'

const lab = useDaemon()

async function withOperators() {
  const here = laptop(lab().directory)
  const [admin, guest] = [await here.newKey('boss.pem'), await here.newKey('guest.pem')]
  const member = await startMember()
  member.authorize({ operators: [admin.id], readers: [guest.id] })
  member.daemon.onOrder = () => {
    const command = member.daemon.orders.at(-1)?.command
    const { operators } = command?.verb === 'config' ? command.settings : {}
    if (operators !== undefined)
      member.authorize({ readers: [], ...parseAuthorizedKeys(operators) } as AuthorizedKeys)
  }
  for (const [name, { file }] of [
    ['boss', admin],
    ['guest', guest],
  ] as const)
    expect((await here.type(['context', 'add', name, member.address, '--key', file, '--yes'])).code).toBe(0)
  return { ...here, admin, guest, member }
}

describe('a remote user with a reader key', () => {
  it('can read the status, history, logs and events', async () => {
    const { type, member } = await withOperators()
    member.daemon.answers.set('rack-1', async function* () {})
    for (const words of [['status'], ['history'], ['logs'], ['events'], ['node', 'list']])
      expect([words, (await type(['--cluster', 'guest', ...words])).code]).toEqual([words, 0])
  })

  it('can list the authorized keys and print the redacted cluster settings', async () => {
    const { type } = await withOperators()
    expect((await type(['--cluster', 'guest', 'operator', 'list'])).stdout).toMatch(/boss +read-write/)
    expect((await type(['--cluster', 'guest', 'config', 'print', '--plan'])).stdout).toBe('muster: {}\n')
  })

  it('cannot read secrets or change the cluster', async () => {
    const { type, member } = await withOperators()
    member.daemon.kubeconfigAnswer = { ok: true, kubeconfig: 'hidden words' }
    const refused = [
      ['kubeconfig'],
      ['snapshot', 'save'],
      ['snapshot', 'list'],
      ['node', 'revoke', 'rack-3', '--yes'],
      ['token', 'rotate', '--yes'],
      ['recover', '--dry-run'],
    ]
    for (const words of refused) {
      const ran = await type(['--cluster', 'guest', ...words])
      expect([words, ran.code]).toEqual([words, 1])
      expect(ran.stderr).toMatch(/you cannot .* with a read-only key/)
      expect(ran.stdout).not.toContain('hidden words')
    }
    expect([member.daemon.orders, member.daemon.addresses, member.daemon.backupRequests]).toEqual([
      [],
      [],
      [],
    ])
  })
})

describe('managing a cluster with operator keys', () => {
  it('an operator can fetch the kubeconfig and add and remove authorized keys remotely', async () => {
    const { type, member, admin, guest } = await withOperators()
    member.daemon.kubeconfigAnswer = { ok: true, kubeconfig: 'apiVersion: v1' }
    expect((await type(['--cluster', 'boss', 'kubeconfig'])).stdout).toBe('apiVersion: v1\n')
    const order = (...words: string[]) => type(['--cluster', 'boss', 'operator', ...words, '--yes'])
    expect((await order('add', guest.id)).code).toBe(0)
    const listed = await type(['--cluster', 'boss', 'operator', 'list', '--json'])
    expect(documentOf(listed)).toMatchObject({ operators: [admin.id, guest.id], readers: [] })
    expect((await order('add', guest.id, '--read-only', '--why', 'holidays')).code).toBe(0)
    expect(member.daemon.orders.at(-1)).toMatchObject({
      command: { verb: 'config', settings: { operators: [admin.id, `reader:${guest.id}`] } },
      by: { why: `read-only key …${guest.id.slice(-8)} added: holidays`, operator: { operator: admin.id } },
    })
    expect((await order('remove', guest.id)).code).toBe(0)
    expect((await type(['--cluster', 'guest', 'status'])).stderr).toMatch(/was removed/)
  })

  it('`operator add --why` stores a label in the plan, also for a key that is already authorized', async () => {
    const { type, member, guest } = await withOperators()
    const { daemon } = member
    daemon.current = { ...daemon.current, cluster: { ...daemon.current.cluster, level: MAX_FORMAT_LEVEL } }
    const labels = [{ key: guest.id, label: 'Anna’s laptop' }]
    await type(['--cluster', 'boss', 'operator', 'add', guest.id, '--read-only', '--why', 'Anna’s laptop'])
    expect(daemon.orders.at(-1)?.command).toMatchObject({ verb: 'config', labels })
    daemon.redactedSettings = () => ({ operators: [], readers: [guest.id], labels, text: '' })
    expect((await type(['--cluster', 'guest', 'operator', 'list'])).stdout).toMatch(
      /read-only +Anna’s laptop/,
    )
  })

  it('`operator add` fails before asking for confirmation if the --why text is blank or too long, or the --key file is missing', async () => {
    const { type, member, guest } = await withOperators()
    await lab().start()
    lab().daemon.planSettings = member.daemon.planSettings
    const words = ['operator', 'add', guest.id, '--socket', lab().socket]
    for (const [wrong, message] of [
      [['--why', 'x'.repeat(201)], /--why has 201 characters, but the limit is 200/],
      [['--why', ' '], /--why is blank/],
      [['--key', '/nowhere/me.pem'], /nowhere/],
    ] as const) {
      const ran = await type([...words, ...wrong], { stdin: 'y\n', isInteractive: true })
      expect([ran.code, ran.stderr]).toEqual([expect.any(Number), expect.stringMatching(message)])
      expect(ran.code).not.toBe(0)
      expect(ran.stdout + ran.stderr).not.toContain('may manage the whole cluster')
    }
    expect(lab().daemon.orders).toEqual([])
  })

  it('`operator remove` refuses to remove the last operator key unless the command runs locally on a server', async () => {
    const { type, member, admin, guest } = await withOperators()
    const words = ['operator', 'remove', admin.id, '--yes']
    expect((await type(['--cluster', 'boss', ...words])).stderr).toMatch(/the last operator’s key/)
    expect(member.daemon.orders).toEqual([])
    await lab().start()
    lab().daemon.planSettings = member.daemon.planSettings
    expect((await type([...words, '--socket', lab().socket])).code).toBe(0)
    expect(lab().daemon.orders).toMatchObject([
      { command: { settings: { operators: [`reader:${guest.id}`] } } },
    ])
  })

  it('`operator add` warns and asks for confirmation if someone else changes the authorized keys at the same time', async () => {
    const { member, admin, guest, type } = await withOperators()
    const planned = [member.daemon.planSettings]
    member.authorize({ operators: [admin.id] })
    planned.push(member.daemon.planSettings)
    await lab().start()
    lab().daemon.settings = () => planned.shift() ?? member.daemon.planSettings
    const { daemon } = lab()
    const order = daemon.order.bind(daemon)
    const { settings } = member.daemon.planSettings ?? expect.fail()
    daemon.order = async (command, by) => settingsBasisError(settings, by.basis ?? {}) ?? order(command, by)
    const words = ['operator', 'add', guest.id, '--socket', lab().socket]
    const ran = await type(words, { stdin: 'y\n', isInteractive: true })
    expect([ran.code, ran.stderr]).toEqual([
      0,
      expect.stringMatching(/somebody else changed the keys.*Continue\?/s),
    ])
    expect(lab().daemon.orders.map(({ by }) => by.basis)).toEqual([{ settings: { operators: [admin.id] } }])
  })

  it('the CLI can create a key file in a directory that does not exist yet', async () => {
    const { newKey } = laptop(lab().directory)
    expect((await newKey('new/place/me.pem')).id).toMatch(/^12D3KooW/)
  })

  it('a remote `upgrade` or `snapshot restore` refuses to read from a path on a member’s file system', async () => {
    const { type, member } = await withOperators()
    const ran = await type(['--cluster', 'boss', 'upgrade', 'dir:/etc', '--yes'])
    expect([ran.code, ran.stderr]).toEqual([1, expect.stringMatching(/a file on a cluster member/)])
    expect(member.daemon.images).toEqual([])
    const restored = await type(['--cluster', 'boss', 'snapshot', 'restore', '/root/x.backup', '--yes'])
    expect([restored.code, member.daemon.backupRequests]).toEqual([1, []])
  })

  it('the CLI accepts a key file with a byte order mark and CRLF line endings', async () => {
    const { type, admin } = await withOperators()
    const text = readFileSync(admin.file, 'utf8').replaceAll('\n', '\r\n')
    writeFileSync(admin.file, `\uFEFF${text}`)
    expect((await type(['--cluster', 'boss', 'status'])).code).toBe(0)
  })
})

describe('removing an authorized key', () => {
  it('makes a running `logs --follow` that uses the removed key exit with an error', async () => {
    const { type, member, admin } = await withOperators()
    let isFollowed = false
    member.daemon.answers.set('rack-1', async function* (_, signal) {
      isFollowed = true
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
    })
    const following = type(['--cluster', 'guest', 'logs', '--follow'])
    await eventually(() => expect(isFollowed).toBe(true))
    member.authorize({ operators: [admin.id] })
    expect((await following).code).not.toBe(0)
  })
})
