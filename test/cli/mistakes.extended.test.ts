/** Tests the CLI's safeguards against operator mistakes (rules 23 to 25 of docs/protocol.md). */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { allSubcommands } from '../../lab/operator/commands.ts'
import { mergeSettings } from '../../src/cli/config/merge-settings.ts'
import { withClusterOption } from '../../src/cli/framework/cluster-hints.ts'
import { readContexts } from '../../src/cli/sites/contexts-file.ts'
import { saveContextUpdates } from '../../src/cli/sites/remote-cluster.ts'
import { NO_LEADER_ANSWER } from '../../src/core/plan/commands.ts'
import { useDaemon } from './daemon.ts'
import { laptop, startMember } from './remote-member.ts'

const lab = useDaemon()

async function shop() {
  const here = laptop(lab().directory)
  const [own, other] = [await here.newKey('own.pem'), await here.newKey('other.pem')]
  const member = await startMember()
  member.authorize({ operators: [own.id, other.id] })
  const muster = (line: string) => here.type(line.split(' '))
  await muster(`context add shop ${member.address} --key ${own.file} --yes`)
  await muster('context use shop')
  const saved = () => readContexts(here.contexts).byName.get('shop') ?? expect.unreachable()
  return { ...here, ...member, own, other, muster, saved }
}

it('the CLI requires --remove-own-key before it removes the user’s own operator key or makes that key read-only', async () => {
  const { muster, own, other, daemon } = await shop()
  for (const line of [
    `operator remove ${own.id}`,
    `operator add --read-only ${own.id}`,
    `config set operators [${other.id}]`,
    `operator remove ${other.id} --key ${other.file}`,
  ]) {
    expect(await muster(`${line} --yes`)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('--remove-own-key'),
    })
    expect(daemon.orders).toEqual([])
    expect(await muster(`${line} --yes --remove-own-key`)).toMatchObject({ code: 0 })
    expect(daemon.orders.splice(0)).toHaveLength(1)
  }
})

it('`operator remove` prints "nothing to remove" for an unknown key, but fails if the key looks like a typo of an authorized key', async () => {
  const { muster, other, daemon } = await shop()
  const absent = `operator remove 12D3KooW${'a'.repeat(44)} --yes`
  expect(await muster(absent)).toMatchObject({
    code: 0,
    stdout: expect.stringContaining('nothing to remove'),
  })
  expect(await muster(`operator remove ${other.id.slice(0, -5)}11111 --yes`)).toMatchObject({
    code: 2,
    stderr: expect.stringContaining(other.id),
  })
  daemon.answer = NO_LEADER_ANSWER
  expect(await muster(absent)).toMatchObject({ code: 1 })
})

it('`context add` requires --replace to point an existing context at another cluster', async () => {
  const { muster, own, saved, contexts } = await shop()
  const before = saved()
  const depot = await startMember()
  depot.authorize({ operators: [own.id] })
  const add = `context add shop ${depot.address} --key ${own.file} --yes`
  expect(await muster(add)).toMatchObject({ code: 1, stderr: expect.stringContaining('--replace') })
  expect(saved()).toEqual(before)
  await muster(`${add} --replace`)
  await saveContextUpdates(contexts, [{ name: 'shop', before, after: () => before }], expect.unreachable)
  expect(Object.keys(saved().members)).toEqual([depot.id])
})

it('`config set address --dry-run` does not save the new shared address in the CLI context', async () => {
  const { muster, contexts } = await shop()
  expect(await muster('config set address 192.0.2.77 --dry-run')).toMatchObject({ code: 0 })
  expect(readFileSync(contexts, 'utf8')).not.toContain('192.0.2.77')
})

it('`config check` and `config apply` accept a configuration file that sets neither a network token nor a distribution', async () => {
  const { muster, daemon } = await shop()
  const file = join(lab().directory, 'common.yaml')
  writeFileSync(file, 'muster: {replace_after: 15m}\n')
  expect(await muster(`config check ${file}`)).toMatchObject({
    code: 0,
    stdout: expect.stringContaining('no token'),
  })
  await muster(`config apply --yes ${file}`)
  expect(daemon.orders.map(({ command }) => command)).toEqual([
    { verb: 'config', settings: { replaceAfterMs: 900_000 }, acceptDowntime: false },
  ])
})

it('the CLI merges two concurrent edits of different cluster settings, but rejects conflicting edits of the same setting', async () => {
  const base = (await startMember()).daemon.planSettings?.settings ?? expect.unreachable()
  const ours = { ...base, maxNodes: 20 }
  expect(mergeSettings(base, ours, { ...base, servers: 5 })).toEqual({ ...ours, servers: 5 })
  expect(() => mergeSettings(base, ours, { ...base, maxNodes: 30 })).toThrow('the same setting')
})

it('the CLI names the selected remote cluster in confirmation prompts and hints, even without the --cluster option', async () => {
  const { type, muster, daemon } = await shop()
  expect((await type(['token', 'rotate'], { isInteractive: true })).stderr).toContain(
    'Cluster shop: Continue?',
  )
  const problem = {
    code: 'x',
    severity: 'error',
    since: '',
    message: 'halted',
    hint: 'run `muster rollout rollback`',
  } as const
  daemon.current = { ...daemon.current, problems: [problem] }
  for (const line of ['status', 'status --json', 'sites --json'])
    expect((await muster(line)).stdout).toContain('`muster --cluster shop rollout rollback`')
})

it('the CLI adds --cluster NAME to a command suggested in a hint only if that command can run remotely', async () => {
  const local = /^(up|doctor|adopt|reset|run|bundle|screen|disk|config print|exec-credential|api-proxy)\b/
  const wrong = (await allSubcommands()).filter(({ name, command }) => {
    const isRemote = command.options.some(({ long }) => long === '--socket') && !local.test(name)
    return withClusterOption(`\`muster ${name}\``, 'shop').includes('--cluster') !== isRemote
  })
  expect(wrong.map(({ name }) => name)).toEqual([])
  expect(
    withClusterOption('`muster logs` on that machine, or `muster node remove a` on a server', 'shop'),
  ).toBe('`muster logs` on that machine, or `muster --cluster shop node remove a`')
})
