/** Tests the context that `image serve` creates for its user. test/boot/end-to-end.test.ts covers real machines. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { type ClusterAccess, FirstContext } from '../../src/cli/image/first-context.ts'
import { makeOperatorKey } from '../../src/cli/operator/operator-key.ts'
import { changeContexts, readContexts } from '../../src/cli/sites/contexts-file.ts'
import { makeToken } from '../../src/core/base/token.ts'
import type { ConnectedMember } from '../../src/tools/pxe/serve.ts'
import { useEmptyDirectory } from '../directories.ts'

const directory = useEmptyDirectory()
let contexts: string
let key: string
let cluster: ClusterAccess
beforeEach(() => {
  contexts = join(directory, 'contexts.yaml')
  key = join(directory, 'shop-12.pem')
  const token = makeToken(new Uint8Array(32), 3, 'shop-12', null)
  cluster = { token, address: null, keys: [makeOperatorKey(key).operator], port: 7948, rendezvous: [] }
})

const member = (number: number, isInstalledHere = true): ConnectedMember => ({
  id: makeOperatorKey(join(directory, 'machines', `${number}.pem`)).operator,
  ...{ name: `node-${number}`, role: 'server', address: `10.86.0.${number}`, ip: `192.0.2.${number}` },
  isInstalledHere,
})

async function adviceAfter(...members: readonly ConnectedMember[]): Promise<string> {
  const first = new FirstContext({ sudoAccount: null, contextsPath: contexts }, cluster)
  for (const each of members) first.onMemberSeen(each)
  return (await first.connectionAdvice()).join('\n')
}

const site = () => readContexts(contexts).byName.get('shop-12')

it('`image serve` adds a machine to the CLI context only if the same run of the command installed that machine', async () => {
  await changeContexts(contexts, () => ({
    sites: new Map([['shop-12', { addresses: ['192.0.2.10:7948'], key }]]),
  }))
  const [one, two] = [member(1), member(2)]
  expect(await adviceAfter(member(66, false), one, two, one)).toContain('muster --cluster shop-12 status')
  expect(Object.keys(site()?.members ?? {})).toEqual([one.id, two.id])
  expect(site()).toMatchObject({ key, addresses: ['192.0.2.10:7948', '192.0.2.1:7948', '192.0.2.2:7948'] })
})

it('`image serve` prints a complete `context add` command for machines that it did not install', async () => {
  const one = member(1, false)
  expect(await adviceAfter(one)).toContain(
    `\nmuster context add shop-12 192.0.2.1:7948 --key ${key} --member ${one.id}`,
  )
  expect(site()).toBeUndefined()
})

it('`image serve` suggests `context add` and changes nothing if a CLI context of the same name already lists different machines', async () => {
  await adviceAfter(member(1))
  const before = site()
  expect(await adviceAfter(member(2))).toMatch(
    /trusts other machines[\s\S]*muster context add shop-12 192.0.2.2/,
  )
  expect(site()).toEqual(before)
})

it('`image serve` prints a `context add` command instead of saving a context if the user’s computer has no authorized operator key', async () => {
  cluster = { ...cluster, keys: [makeOperatorKey(join(directory, 'far', 'boss.pem')).operator], port: 443 }
  writeFileSync(join(directory, 'certificate.pem'), 'no key')
  const one = member(1)
  expect(await adviceAfter(one)).toContain(`shop-12 192.0.2.1:443 --key YOUR-KEY.pem --member ${one.id}`)
  expect(site()).toBeUndefined()
})

it('`image serve` reports an invalid contexts.yaml and continues', async () => {
  writeFileSync(contexts, 'contexts: [', { mode: 0o600 })
  expect(await adviceAfter(member(1))).toMatch(/could not be added.*contexts\.yaml[\s\S]*muster context add/)
})

it('`image serve` waits until a machine has joined the cluster before it warns that the image does not enable remote access', async () => {
  cluster = { ...cluster, port: 0 }
  expect(await adviceAfter()).toBe('')
  expect(await adviceAfter(member(1))).toContain('lacks `remote` or `operators`')
})

it('`image serve` saves the rendezvous address and all server IDs in the CLI context if the cluster opens no port for remote access', async () => {
  cluster = { ...cluster, port: 0, rendezvous: ['192.0.2.7:4002'] }
  const servers = [1, 2, 3, 4, 5].map((number) => member(number))
  expect(await adviceAfter(...servers)).toContain('muster --cluster shop-12 status')
  expect(site()).toMatchObject({ addresses: [], rendezvous: ['192.0.2.7:4002'] })
  expect(Object.keys(site()?.members ?? {})).toEqual(servers.map(({ id }) => id))
})

it('`image serve` sets the `seen` timestamp in the CLI context once all expected machines have joined, even if only one is a server', async () => {
  cluster = { ...cluster, port: 0, rendezvous: ['192.0.2.7:4002'] }
  await adviceAfter(member(1), { ...member(2), role: 'agent' }, { ...member(3), role: 'agent' })
  expect(site()?.seen).toEqual(expect.any(String))
})
