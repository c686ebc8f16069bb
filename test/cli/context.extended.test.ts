import { chmodSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { describe, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { listenOnLoopback } from '../../lab/machines/free-port.ts'
import { digest } from '../../src/core/base/ids.ts'
import type { RecoveryScan } from '../../src/core/generations/recovery-scan.ts'
import { eventually } from '../eventually.ts'
import { useDaemon } from './daemon.ts'
import { laptop, type RemoteMember, startMember } from './remote-member.ts'
import { documentOf, Screen } from './run.ts'

const lab = useDaemon()

async function withContext() {
  const here = laptop(lab().directory)
  const key = await here.newKey('me.pem')
  const member = await startMember()
  member.authorize({ operators: [key.id] })
  const added = await here.type(['context', 'add', 'shop', member.address, '--key', key.file, '--yes'])
  expect(added).toMatchObject({ code: 0, stderr: '' })
  return { ...here, key, member, added }
}

const recoverySurvey: RecoveryScan = {
  era: null,
  nodes: [],
  proposal: {
    id: digest('e'.repeat(64)),
    kind: 'new',
    survivors: [],
    dropped: [],
    source: null,
    plan: { term: 1, index: 1 },
    waitsFor: [],
    consequences: [],
  },
  refused: null,
}

const contextOf = (key: string, addresses: readonly string[], members: readonly RemoteMember[]): string => {
  const known = members.map(({ id }, index) => [id, { name: `rack-${index + 1}`, server: true }])
  return stringify({ contexts: { shop: { addresses, key, members: Object.fromEntries(known) } } })
}

describe('the CLI, when managing a remote cluster,', () => {
  it('prints the cluster’s status for `status --cluster NAME` after `context add` has saved that cluster', async () => {
    const { type, added, member, contexts } = await withContext()
    expect(added.stdout).toContain(member.id)
    expect(added.stdout).toContain('Network shop-12')
    expect(statSync(contexts).mode & 0o777).toBe(0o600)
    expect(readFileSync(contexts, 'utf8')).toMatch(/^# Clusters that/)
    const elsewhere = await type(['--cluster', 'shop', 'status', '--json'])
    expect(documentOf(elsewhere)).toEqual(member.daemon.current)
    expect((await type(['status', '--cluster=shop'])).stdout).toContain('shop-12: formed')
    expect((await type(['status'], { env: { MUSTER_CLUSTER: 'shop' } })).code).toBe(0)
  })

  it('signs commands with the operator key that the context names', async () => {
    const { type, member, key } = await withContext()
    const ran = await type(['--cluster', 'shop', 'node', 'revoke', 'rack-3', '--yes'])
    expect(ran).toMatchObject({ code: 0 })
    expect(member.daemon.orders).toMatchObject([
      { command: { verb: 'revoke', node: 'rack-3' }, by: { operator: { operator: key.id, index: 14 } } },
    ])
  })

  it('exits with 1 and sends no command if the server at the saved address presents a key that the context does not list', async () => {
    const { type, member, key } = await withContext()
    await member.stop()
    const other = await startMember(Number(member.address.split(':')[1]))
    other.authorize({ operators: [key.id] })
    const ran = await type(['--cluster', 'shop', 'node', 'revoke', 'rack-3', '--yes', '--json'])
    expect(ran.code).toBe(1)
    expect(documentOf(ran)).toMatchObject({ error: { code: 'MUSTER_E_STRANGER' } })
    expect(ran.stderr).toContain(other.id)
    expect(other.daemon.orders).toEqual([])
  })

  it('tries the context’s next address if the first does not respond, and saves the address that worked', async () => {
    const { type, member, contexts } = await withContext()
    const unreachable = createServer()
    const port = await listenOnLoopback(unreachable)
    const text = readFileSync(contexts, 'utf8')
    writeFileSync(
      contexts,
      text
        .replace(`- ${member.address}`, `- 127.0.0.1:${port}\n      - ${member.address}`)
        .replace(/ {4}reached: .*\n/, ''),
    )
    expect((await type(['--cluster', 'shop', 'status'])).code).toBe(0)
    expect(readFileSync(contexts, 'utf8')).toContain(`reached: ${member.address}`)
    unreachable.close()
  })

  it('exits with 3 and a clear message if no member responds', async () => {
    const { type, member } = await withContext()
    await member.stop()
    const ran = await type(['--cluster', 'shop', 'status'])
    expect(ran.code).toBe(3)
    expect(ran.stderr).toContain(`no member of shop answers: ${member.address} refuses connections`)
  })

  it('tries the context’s next address if the first member has not yet authorized the user’s operator key', async () => {
    const { type, member, key, contexts } = await withContext()
    const late = await startMember()
    const text = readFileSync(contexts, 'utf8')
    const named = text.replace(`- ${member.address}`, `- ${late.address}\n      - ${member.address}`)
    const both = named.replace('members:', `members:\n      ${late.id}: {name: late, server: true}`)
    writeFileSync(contexts, both.replace(/ {4}reached: .*\n/, ''))
    expect((await type(['--cluster', 'shop', 'status'])).code).toBe(0)
    late.authorize({ operators: [key.id] })
  })

  it('exits with 3 and does not switch to another member if the connected member goes down during `muster recover`', async () => {
    const { type, member, key, contexts } = await withContext()
    const other = await startMember()
    other.authorize({ operators: [key.id] })
    const text = readFileSync(contexts, 'utf8')
    const named = text.replace(`- ${member.address}`, `- ${member.address}\n      - ${other.address}`)
    writeFileSync(
      contexts,
      named.replace('members:', `members:\n      ${other.id}: {name: other, server: true}`),
    )
    for (const { daemon } of [member, other]) daemon.surveyAnswer = recoverySurvey
    const survey = member.daemon.survey.bind(member.daemon)
    member.daemon.survey = async (...asked) => {
      setTimeout(() => void member.stop(), 0)
      return await survey(...asked)
    }
    const ran = await type(['--cluster', 'shop', 'recover', '--yes'])
    expect([ran.code, other.daemon.recoveries]).toEqual([3, []])
  })

  it('runs `recover` on the second member in the context if the first member does not know the operator key', async () => {
    const { contexts, type, key, member } = await withContext()
    const late = await startMember()
    member.daemon.surveyAnswer = recoverySurvey
    writeFileSync(contexts, contextOf(key.file, [late.address, member.address], [late, member]))
    expect((await type(['--cluster', 'shop', 'recover', '--yes'])).stderr).toBe('')
    expect(member.daemon.recoveries).toHaveLength(1)
  })

  it('sends all requests of `muster recover` to the same member, even through a load balancer', async () => {
    const { contexts, type, key, member } = await withContext()
    const other = await startMember()
    other.authorize({ operators: [key.id] })
    for (const { daemon } of [member, other]) daemon.surveyAnswer = recoverySurvey
    // The first request of a command only reads the daemon's version.
    const backends = [other, member, other, other, member]
    const balancer = createServer((socket) => {
      const { address } = backends.shift() ?? other
      const behind = connect(Number(address.split(':')[1]), '127.0.0.1')
      for (const end of [socket, behind]) end.on('error', () => undefined)
      socket.pipe(behind).pipe(socket)
    })
    const port = await listenOnLoopback(balancer)
    writeFileSync(contexts, contextOf(key.file, [`127.0.0.1:${port}`], [member, other]))
    const recover = ['--cluster', 'shop', 'recover', '--yes']
    expect((await type(recover)).stderr).toBe('')
    expect([member.daemon.recoveries.length, other.daemon.recoveries.length]).toEqual([1, 0])
    backends.push(other, member)
    const ran = await type(recover)
    expect([ran.code, ran.stderr]).toEqual([3, expect.stringMatching(/address of a\s+single\s+server/)])
    expect([member.daemon.recoveries.length, other.daemon.recoveries.length]).toEqual([1, 0])
    balancer.close()
  })

  it('exits with 3 and a clear message if the connection breaks mid-response', async () => {
    const { type, member } = await withContext()
    const stdout = new Screen()
    member.daemon.answers.set('rack-1', async function* () {
      yield { at: null, source: 'muster', level: 'info', text: 'the beginning', fields: {} }
      await eventually(() => expect(stdout.text).toContain('the beginning'))
      await member.stop()
    })
    const ran = await type(['--cluster', 'shop', 'logs'], { stdout })
    expect([ran.code, ran.stderr]).toEqual([3, expect.stringMatching(/the connection broke/)])
  })

  it('rejects `context add --member ID` if the responding server has a different ID', async () => {
    const { type, key, member } = await withContext()
    const add = (id: string) =>
      type(['context', 'add', 'pinned', member.address, '--key', key.file, '--member', id])
    expect((await add('12D3KooWOther')).code).toBe(1)
    expect((await add(member.id)).code).toBe(0)
  })

  it('adds no context unless the user confirms the server’s identity', async () => {
    const { type, key, member } = await withContext()
    const words = ['context', 'add', 'again', member.address, '--key', key.file]
    expect((await type(words)).code).toBe(2)
    expect((await type(words, { stdin: 'n\n', isInteractive: true })).code).toBe(1)
    expect((await type(['--cluster', 'again', 'status'])).stderr).toContain('has no cluster again')
  })
})

describe('the shared address of a remote cluster', () => {
  const SHARED = '127.0.0.2'
  const portOf = ({ address }: RemoteMember): number => Number(address.split(':')[1])
  const addressesIn = (file: string): string[] =>
    [...readFileSync(file, 'utf8').matchAll(/^ +- (.*)$/gm)].map(([, item = '']) => item)

  /** Makes the members report each other and this shared address, which may be null. */
  const formCluster = (members: readonly RemoteMember[], address: string | null): void => {
    const nodes = members.flatMap(({ daemon }) => daemon.current.nodes.slice(0, 1))
    for (const { daemon } of members) {
      const { address: _, ...cluster } = daemon.current.cluster
      const shared = address === null ? {} : { address: { address, holder: 'rack-1' } }
      daemon.current = { ...daemon.current, nodes, cluster: { ...cluster, ...shared } }
    }
  }

  it('is saved by `context add`, so that the CLI still connects if the member whose address the user entered is down', async () => {
    const { type, key, member, contexts } = await withContext()
    expect(addressesIn(contexts)).toEqual([member.address])
    const holder = await startMember(portOf(member), SHARED)
    const next = await startMember()
    const all = [member, holder, next]
    for (const each of all) each.authorize({ operators: [key.id] })
    formCluster(all, SHARED)
    const add = ['context', 'add', 'shop', member.address, '--key', key.file, '--yes']
    expect((await type(add)).code).toBe(0)
    expect(addressesIn(contexts)).toEqual([
      member.address,
      `${holder.address} # shared by the servers; muster keeps it up to date`,
    ])

    await member.stop()
    expect(documentOf(await type(['--cluster', 'shop', 'status', '--json']))).toEqual(holder.daemon.current)
    expect(readFileSync(contexts, 'utf8')).toContain(`reached: ${holder.address}`)
  })

  it('is updated in the CLI context when the cluster reports a new shared address, without affecting addresses that the user entered', async () => {
    const { type, member, contexts } = await withContext()
    const learned = async (address: string | null): Promise<string[]> => {
      formCluster([member], address)
      expect((await type(['--cluster', 'shop', 'status'])).code).toBe(0)
      return addressesIn(contexts)
    }
    expect(await learned(SHARED)).toEqual([member.address, expect.stringMatching(/^127\.0\.0\.2:\d+ #/)])
    expect(await learned('127.0.0.3')).toEqual([member.address, expect.stringMatching(/^127\.0\.0\.3:\d+ #/)])
    // A status without a shared address may also come from an older muster release.
    expect(await learned(null)).toEqual([member.address])
    expect(await learned('127.0.0.1')).toEqual([member.address])
  })

  it('is saved in the CLI context as soon as the user changes the address with `config set address`', async () => {
    const { type, member, contexts } = await withContext()
    // The address is reserved for documentation. The CLI never contacts it, because the change is the last request.
    const change = ['--cluster', 'shop', 'config', 'set', 'address', '198.51.100.10', '--yes']
    expect(await type(change)).toMatchObject({ code: 0, stderr: '' })
    expect(addressesIn(contexts)[1]).toContain(`198.51.100.10:${portOf(member)}`)
  })

  it('is treated by the CLI as unreachable (exit code 3) if a machine of another cluster responds at that address', async () => {
    const { type, member } = await withContext()
    formCluster([member], SHARED)
    await type(['--cluster', 'shop', 'status'])
    const elsewhere = await startMember(portOf(member), SHARED)
    await member.stop()
    const ran = await type(['--cluster', 'shop', 'status'])
    expect([ran.code, ran.stderr]).toEqual([3, expect.stringContaining(elsewhere.id)])
  })
})

describe('selecting a remote cluster with a CLI context', () => {
  it('`context use NAME` sends later commands to the named cluster, unless they have the --socket option', async () => {
    const { type } = await withContext()
    await lab().start()
    lab().daemon.current = {
      ...lab().daemon.current,
      cluster: { ...lab().daemon.current.cluster, network: 'here' },
    }
    const networkOf = async (...words: string[]) =>
      (documentOf(await type(['status', '--json', ...words])) as { cluster: { network: string } }).cluster
        .network
    await type(['context', 'use', 'shop'])
    expect((await type(['context', 'list'])).stdout).toMatch(/shop +in use +shop-12/)
    expect(await networkOf()).toBe('shop-12')
    expect(await networkOf('--socket', lab().socket)).toBe('here')
    await type(['context', 'use'])
    expect((await type(['status'], { env: { MUSTER_SOCKET: lab().socket } })).stdout).toContain(
      'here: formed',
    )
  })

  it('local-only commands such as `muster reset` exit with 2 and send nothing to the remote cluster', async () => {
    const { type, member } = await withContext()
    for (const words of [['reset', '--yes'], ['adopt'], ['run', '--', 'true'], ['doctor'], ['up']]) {
      const ran = await type(['--cluster', 'shop', ...words])
      expect([words, ran.code]).toEqual([words, 2])
      expect(ran.stderr).toContain('only works on the machine where you type it')
    }
    await type(['context', 'use', 'shop'])
    expect((await type(['reset', '--yes'])).stderr).toContain('the remote cluster shop is selected')
    expect([member.daemon.commands, member.daemon.orders]).toEqual([[], []])
  })

  it('an error hint includes --cluster NAME in the command that it suggests', async () => {
    const { type, member } = await withContext()
    member.daemon.answer = { ok: false, message: 'no', hint: 'see `muster status`', later: false }
    const ran = await type(['--cluster', 'shop', 'node', 'remove', 'rack-1', '--yes'])
    expect(ran.stderr).toContain('see `muster --cluster shop status`')
  })

  it('`context list` no longer shows a context after `context remove`', async () => {
    const { type } = await withContext()
    await type(['context', 'use', 'shop'])
    expect((await type(['context', 'remove', 'shop'])).code).toBe(0)
    expect(documentOf(await type(['context', 'list', '--json']))).toMatchObject({ contexts: [] })
    expect((await type(['context', 'remove', 'shop'])).code).toBe(2)
  })
})

describe('the CLI, when using contexts.yaml,', () => {
  it('accepts a byte order mark and CRLF line endings, and preserves comments when updating the file', async () => {
    const { type, contexts } = await withContext()
    const text = `# mine\n${readFileSync(contexts, 'utf8')}`.replaceAll('\n', '\r\n')
    writeFileSync(contexts, `\uFEFF${text}`)
    expect((await type(['--cluster', 'shop', 'status'])).code).toBe(0)
    await type(['context', 'use', 'shop'])
    expect(readFileSync(contexts, 'utf8')).toMatch(/^# ?mine\n/)
  })

  it.each([
    ['invalid YAML', 'contexts: [', /line 1: this is not valid YAML/],
    ['a context without addresses', 'contexts: {shop: {key: me.pem}}', /contexts\.shop\.addresses/],
    [
      'a path as a context name',
      'contexts: {"../shop": {addresses: [a], key: b}}',
      /contexts\.\.\.\/shop: a name has/,
    ],
    [
      'a space in a context name',
      'contexts: {my shop: {addresses: [a], key: b}}',
      /contexts\.my shop: .* no spaces/,
    ],
    [
      'a list of contexts instead of a map',
      'contexts:\n- shop: {addresses: [a], key: b}',
      /line 1: contexts: must be a map with the clusters’ names/,
    ],
    [
      'an `addresses` value that is not a list',
      'contexts: {shop: {addresses: 192.0.2.1, key: b}}',
      /contexts\.shop\.addresses: must be a list .* in \[ \]/,
    ],
    [
      'two contexts with the same name',
      'contexts:\n  shop: {addresses: [a], key: b}\n  shop: {addresses: [c], key: b}',
      /line 3: contexts\.shop: appears twice/,
    ],
  ])('exits with 2 and describes the mistake if the file has %s', async (_, text, message) => {
    const { type, contexts } = laptop(lab().directory)
    writeFileSync(contexts, text, { mode: 0o600 })
    const ran = await type(['--cluster', 'shop', 'status'])
    expect([ran.code, ran.stderr]).toEqual([2, expect.stringMatching(message)])
    expect(ran.stderr).toContain(contexts)
  })

  it('can use the valid contexts if one context is invalid, and does not drop the invalid context from the file', async () => {
    const { type, contexts } = await withContext()
    writeFileSync(
      contexts,
      readFileSync(contexts, 'utf8').replace('contexts:\n', 'contexts:\n  till: {addresses: a, key: b}\n'),
    )
    expect((await type(['--cluster', 'shop', 'status'])).code).toBe(0)
    const { stdout, stderr } = await type(['context', 'list'])
    expect([stdout, stderr]).toEqual([
      expect.stringContaining('shop'),
      expect.stringContaining('contexts.till.addresses'),
    ])
    expect((await type(['context', 'use', 'shop'])).code).toBe(0)
    expect(readFileSync(contexts, 'utf8')).toContain('till:')
    expect((await type(['context', 'remove', 'till'])).code).toBe(0)
  })

  it('accepts an empty `contexts:` key and an unquoted numeric context name', async () => {
    const { type, contexts, key, member } = await withContext()
    writeFileSync(contexts, 'contexts:\n')
    const add = ['context', 'add', '012', member.address, '--key', key.file, '--yes']
    expect((await type(add)).code).toBe(0)
    const text = readFileSync(contexts, 'utf8')
    writeFileSync(
      contexts,
      text.replace(/"012":/, '012: # the shop').replace('    key:', '    # mine\n    key:'),
    )
    expect((await type(['--cluster', '012', 'status'])).code).toBe(0)
    expect((await type(add)).code).toBe(0)
    const { contexts: all } = documentOf(await type(['context', 'list', '--json'])) as { contexts: object[] }
    expect(all).toMatchObject([{ name: '012' }])
    expect(readFileSync(contexts, 'utf8')).toContain('# mine')
  })

  it('keeps a context that is a YAML alias usable after `context remove` deletes the context with the YAML anchor', async () => {
    const { type, contexts } = await withContext()
    const text = readFileSync(contexts, 'utf8').replace('shop:', 'shop: &shop')
    writeFileSync(contexts, `${text.replace(/ {4}(reached|seen): .*\n/g, '')}  same: *shop\n`)
    for (const words of [
      ['--cluster', 'same', 'status'],
      ['context', 'remove', 'shop'],
      ['--cluster', 'same', 'status'],
    ])
      expect([words, await type(words)]).toEqual([words, expect.objectContaining({ code: 0, stderr: '' })])
    expect(readFileSync(contexts, 'utf8')).toMatch(/same:\n +addresses:/)
  })

  it('keeps the other contexts usable after `context remove` deletes the context whose YAML anchor defines their key path', async () => {
    const { type, contexts, key, member } = await withContext()
    const entry = (word: string) =>
      `{addresses: [${member.address}], key: ${word}, members: {${member.id}: {name: x, server: true}}}`
    const others = `  b: ${entry('*k')}\n  c: ${entry('*k')}\n`
    writeFileSync(contexts, `contexts:\n  a: ${entry(`&k ${key.file}`)}\n${others}`)
    expect((await type(['--cluster', 'b', 'status'])).code).toBe(0)
    expect(readFileSync(contexts, 'utf8').match(/\*k/g)).toHaveLength(2)
    expect(await type(['context', 'remove', 'a'])).toMatchObject({ code: 0, stderr: '' })
    for (const name of ['b', 'c']) expect((await type(['--cluster', name, 'status'])).code).toBe(0)
  })

  it('suggests `chmod 600` if the file is group-writable', async () => {
    const { type, contexts } = await withContext()
    chmodSync(contexts, 0o620)
    expect((await type(['--cluster', 'shop', 'status'])).stderr).toContain(`chmod 600 ${contexts}`)
  })

  it('saves every new context if 12 `context add` commands run concurrently', async () => {
    const { type, key, member } = await withContext()
    const names = Array.from({ length: 12 }, (_, index) => `site-${index}`)
    const ran = await Promise.all(
      names.map((name) => type(['context', 'add', name, member.address, '--key', key.file, '--yes'])),
    )
    expect(ran.map(({ code }) => code)).toEqual(names.map(() => 0))
    const { contexts } = documentOf(await type(['context', 'list', '--json'])) as {
      contexts: { name: string }[]
    }
    expect(contexts.map(({ name }) => name).toSorted()).toEqual(['shop', ...names].toSorted())
  })
})
