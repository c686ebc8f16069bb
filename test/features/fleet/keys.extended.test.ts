/** Revocations and key labels in a fleet folder. */
import { expect, it } from 'vitest'
import { documentOf } from '../../cli/run.ts'
import { APP, commandsOf, exits, FLEET, NEW_APP, newKey, prints, setUp } from './fake-fleet.ts'

async function withStolenKey() {
  const fleet = await setUp()
  const { a, b, c, key } = fleet
  const stolen = newKey(a)
  for (const site of [a, b, c]) site.settings = { ...site.settings, operators: [key.id, stolen] }
  const listing = (other: string): string =>
    FLEET.replace('common.yaml', `[common.yaml, {operators: [${key.id}, ${other}]}]`)
  return { ...fleet, stolen, listing }
}

it('an old folder reverts the apps, but neither authorizes a revoked key nor removes its replacement, until `operator add` lifts the revocation', async () => {
  const { a, b, key, stolen, listing, type, write, apply } = await withStolenKey()
  const replacement = newKey(a)
  write('fleet.yaml', `${listing(replacement)}revoked: [${stolen}]\nlabels: {${replacement}: Anna}`)
  write('till.yaml', NEW_APP)
  expect(await apply()).toEqual(exits(0))
  expect(await apply('--dry-run')).toEqual(exits(0))
  expect(documentOf(await type(['--cluster', 'b', 'operator', 'list', '--json']))).toMatchObject({
    labels: [{ key: replacement, label: 'Anna' }],
    revoked: [stolen],
  })

  write('till.yaml', APP)
  for (const listed of [`'reader:${stolen}'`, stolen]) {
    write('fleet.yaml', listing(listed))
    expect(await apply()).toEqual(
      prints(8, `\nb: no keys are changed, because the folder lists the revoked key ${stolen}`),
    )
    expect([b.settings.operators, b.settings.readers, b.manifestOf('till')]).toEqual([
      [key.id, replacement],
      undefined,
      APP,
    ])
  }

  expect(await type(['--cluster', 'a', 'operator', 'add', stolen, '--yes'])).toEqual(
    exits(0, 'lifts the revocation'),
  )
  expect(await apply()).toEqual(prints(8, '1 passed, 1 blocked'))
  expect(a.settings.operators).toEqual([key.id, stolen])
})

it.for([
  ['an unknown key', '{setings: {}}'],
  ['an unclosed bracket', '{settings: {address: 10.0.0.1}'],
  ['an unclosed quote', '{window: "23:00-01:00}'],
  ['a tab', '\n\twindow: 23:00-01:00'],
  ['an unknown alias', '*usual'],
  ['an empty network', '{network: }'],
  ['a merge conflict', '\n<<<<<<< HEAD\n    window: 22:00-01:00\n=======\n>>>>>>> main'],
  ['a missing file', '{settings: missing.yaml}'],
  ['a file that cannot be decrypted', '{settings: secret.age}'],
  ['a bucket without credentials', '{bucket: {url: "https://s3.example.org/backups"}}'],
])('`sites apply` revokes a key in all waves although a site’s entry has %s', async ([, entry]) => {
  const { a, b, c, stolen, write, apply } = await withStolenKey()
  a.network = 'depot'
  write('secret.age', 'age-encryption.org/v1\n-> X25519 x\n')
  write('till.yaml', NEW_APP)
  write('fleet.yaml', `${FLEET}sites:\n  b: ${entry}\n  a: {network: depot}\nrevoked: [${stolen}]\n`)
  expect([await apply('--dry-run'), commandsOf(a)]).toEqual([exits(2, 'would be revoked'), ''])
  expect([await apply(), commandsOf(a)]).toEqual([exits(2, 'only its revocations apply'), 'config'])
  expect([a, b, c].map(({ settings }) => settings.operators.includes(stolen))).toEqual([false, false, true])
})

it('`sites apply` revokes nothing without confirmation if the folder has an error', async () => {
  const { a, stolen, write, apply } = await withStolenKey()
  write('fleet.yaml', `${FLEET}sites: {b: {settings: missing.yaml}}\nrevoked: [${stolen}]\n`)
  expect([await apply('--why stolen'), commandsOf(a)]).toEqual([exits(2, 'add --yes'), ''])
})

it('`sites apply` warns that it revokes nothing if the list of revoked keys is itself damaged', async () => {
  const { a, stolen, write, apply } = await withStolenKey()
  write('fleet.yaml', `revoked: [${stolen}\n${FLEET}`)
  expect([await apply(), commandsOf(a)]).toEqual([exits(2, 'warning: no key is revoked'), ''])
})

it('a site at format level 17 removes a revoked key with a note, and records it once its level is raised', async () => {
  const { b, key, stolen, type, write, apply } = await withStolenKey()
  b.level = 17
  write('fleet.yaml', `${FLEET}revoked: [${stolen}]`)
  expect([await apply(), b.settings.operators]).toEqual([
    prints(0, 'b: the site cannot remember revoked keys'),
    [key.id],
  ])
  await type(['sites', 'raise-level', '--yes'])
  await apply()
  expect(b.commands.at(-1)).toMatchObject({ revoke: [stolen] })
})

it('a folder with an error removes a revoked key only after confirmation', async () => {
  const { a, key, write, apply } = await setUp()
  const leaver = newKey(a)
  a.settings = { ...a.settings, operators: [key.id, leaver] }
  write('fleet.yaml', `${FLEET.replace('till.yaml', 'missing.yaml')}revoked: [${leaver}]`)

  expect([await apply('--json'), commandsOf(a)]).toEqual([exits(2, 'add --yes'), ''])
  await apply()
  expect(a.settings.operators).toEqual([key.id])
})
