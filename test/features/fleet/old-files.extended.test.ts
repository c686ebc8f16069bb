/** An old file or folder does not restore access, and does not reset what it omits. */
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { REVOKED_KEYS_MAX } from '../../../src/core/plan/revoked-keys.ts'
import { documentOf } from '../../cli/run.ts'
import { commandsOf, exits, FLEET, newKey, prints, setUp } from './fake-fleet.ts'

/** The site b has a second operator, whom the old file lists. */
async function withLeaver() {
  const fleet = await setUp()
  const { b, key, folder, type, write } = fleet
  const leaver = newKey(b)
  b.settings = { ...b.settings, operators: [key.id, leaver] }

  const onSite = (line: string) => type(['--cluster', 'b', ...line.split(' '), '--yes'])
  const applyFile = (settings: string, flags = '') => {
    write('old.yaml', `muster: {${settings}}`)
    return onSite(`config apply ${join(folder, 'old.yaml')}${flags}`)
  }
  const applyFolder = (settings: string, flags = '') => {
    write('fleet.yaml', `${FLEET}sites: {b: {settings: {${settings}}}}`)
    return fleet.apply(`--yes${flags}`)
  }
  return { ...fleet, leaver, oldKeys: `operators: [${key.id}, ${leaver}]`, onSite, applyFile, applyFolder }
}

describe('neither `config apply --yes` nor `sites apply --yes`', () => {
  it.for([
    'operator remove KEY',
    'operator add KEY --read-only',
    'config remove operators KEY',
    'config set operators [OWN]',
  ])('undoes `%s`', async (line) => {
    const { b, key, leaver, oldKeys, onSite, applyFile, applyFolder } = await withLeaver()
    expect(await onSite(line.replace('KEY', leaver).replace('OWN', key.id))).toEqual(exits(0))
    const { settings } = b

    expect(await applyFile(`${oldKeys}, replace_after: 30m`)).toEqual(exits(1, `operator add ${leaver}`))
    expect(await applyFolder(oldKeys)).toEqual(prints(8, `operator add ${leaver}`))
    expect(b.settings).toEqual(settings)

    expect(await onSite(`operator add ${leaver}`)).toEqual(exits(0))
    expect(await applyFolder(oldKeys)).toEqual(exits(0))
  })

  it('restores a key that a newer file or folder has removed', async () => {
    const { b, key, leaver, oldKeys, onSite, applyFile, applyFolder } = await withLeaver()
    expect(await applyFile(`operators: [${key.id}]`)).toEqual(exits(0, `operators: without ${leaver}`))
    expect(await applyFile(`operators: [${key.id}, 'reader:${leaver}']`)).toEqual(exits(1, '--read-only'))

    await onSite(`operator add ${leaver}`)
    expect(await applyFolder(`operators: [${key.id}]`)).toEqual(exits(0))
    expect([await applyFolder(oldKeys), b.settings.operators]).toEqual([exits(8), [key.id]])
  })

  it.for([
    ['admission', 'approve', 'open'],
    ['promote', 'founders', 'any'],
  ] as const)('relaxes %s', async ([name, strict, relaxed]) => {
    const { b, onSite, applyFile, applyFolder } = await withLeaver()
    b.settings = { ...b.settings, [name]: strict }

    const hint = `config set ${name} ${relaxed}`
    expect(await applyFile(`${name}: ${relaxed}`)).toEqual(exits(1, hint))
    expect(await applyFolder(`${name}: ${relaxed}`)).toEqual(prints(8, hint))
    expect(await applyFile('replace_after: 30m', ' --prune')).toEqual(exits(0))
    expect(await applyFolder('replace_after: 40m', ' --prune')).toEqual(exits(0))
    expect(b.settings[name]).toBe(strict)

    expect(await onSite(hint)).toEqual(exits(0, `${name}: ${strict} → ${relaxed}`))
    expect(b.history.at(-1)?.text).toBe(`changed: ${name}; ${name} set to ${relaxed}`)
  })

  it('resets an omitted setting without --prune', async () => {
    const { b, applyFile, applyFolder } = await withLeaver()
    b.settings = { ...b.settings, address: '192.0.2.10' }

    expect(await applyFile('max_nodes: 30')).toEqual(exits(0, 'no file sets them: operators, address'))
    expect(await applyFolder('max_nodes: 40')).toEqual(prints(0, 'that stay: operators, address'))
    expect(b.settings).toMatchObject({ address: '192.0.2.10', maxNodes: 40 })

    expect(await applyFolder('max_nodes: 40', ' --prune')).toEqual(prints(0, '→ not set (reset to the'))
    expect(b.settings.address).toBeUndefined()
  })
})

describe('a file that adds a key', () => {
  it('is applied if the cluster has never removed that key, and the output and the history name the key', async () => {
    const { b, key, leaver, applyFile } = await withLeaver()
    const [anna, ben] = [newKey(b), newKey(b)]
    const result = await applyFile(
      `operators: [${key.id}, ${anna}, 'reader:${ben}']`,
      ` --why ${'x'.repeat(256)}`,
    )

    expect(result).toEqual(exits(0, `operators: with ${anna}`))
    expect(b.history.at(-1)?.text).toContain(
      `…${leaver.slice(-8)} removed; …${anna.slice(-8)} added; …${ben.slice(-8)} added as read-only; xxx`,
    )
  })

  it('is refused below format level 18, and still after a raise while the history has the key’s removal', async () => {
    const { b, leaver, oldKeys, onSite, applyFile } = await withLeaver()
    b.level = 17
    expect(await onSite(`operator remove ${leaver}`)).toEqual(exits(0))
    const history = b.history.splice(0)
    expect(await applyFile(oldKeys)).toEqual(exits(1, 'cannot tell whether that key was removed'))

    b.level = 18
    b.history.push(...history)
    expect([await applyFile(oldKeys), commandsOf(b)]).toEqual([exits(1, 'revoked key'), 'config'])
  })

  it('is refused after `operator remove` has revoked a key that was no longer authorized', async () => {
    const { b, key, leaver, oldKeys, type, onSite, applyFile } = await withLeaver()
    b.settings = { ...b.settings, operators: [key.id] }
    expect(await onSite(`operator remove ${leaver}`)).toEqual(exits(0, 'keeps a file from adding it'))
    const listed = documentOf(await type(['--cluster', 'b', 'operator', 'list', '--json']))
    expect([listed, await applyFile(oldKeys)]).toMatchObject([{ revoked: [leaver] }, exits(1)])
  })

  it('is refused once the list of revoked keys has been full, which does not stop a removal', async () => {
    const { b, key, leaver, oldKeys, onSite, applyFile } = await withLeaver()
    const reinstated = newKey(b)
    const others = Array.from({ length: REVOKED_KEYS_MAX - 1 }, (_, index) => nodeId(`key-${index}`))
    b.keys = { revokedKeys: [reinstated, ...others] }
    expect([await onSite(`operator remove ${leaver}`), b.settings.operators]).toEqual([exits(0), [key.id]])

    await onSite(`operator add ${reinstated}`)
    b.history.splice(0)
    expect(await applyFile(oldKeys)).toEqual(exits(1, 'list of revoked keys is full'))
  })
})

it('a history entry names all changes of access when all 16 keys and both policies change', async () => {
  const { b, key, applyFile } = await withLeaver()
  const newKeys = () => Array.from({ length: 15 }, () => newKey(b))
  const [before, after] = [newKeys(), newKeys()]
  b.settings = { ...b.settings, operators: [key.id, ...before], promote: 'any' }

  await applyFile(`admission: approve, promote: founders, operators: [${key.id}, ${after.join(', ')}]`)
  const text = b.history.at(-1)?.text ?? ''
  expect([...before, ...after].filter((changed) => !text.includes(`…${changed.slice(-3)}`))).toEqual([])
  expect(text).toContain('admission set to approve; promote set to founders')
})

it('`sites apply` exits with 8 instead of 7 if a revocation has not reached an offline site', async () => {
  const { b, leaver, write, apply } = await withLeaver()
  await b.api.close()
  expect(await apply()).toEqual(exits(7, 'these sites were not reached: b'))

  write('fleet.yaml', `${FLEET}revoked: [${leaver}]`)
  for (const flags of ['--yes', '--yes --skip b', '--yes --exit-if-scheduled']) {
    expect(await apply(flags)).toEqual(exits(8, 'a revoked key may still work at b'))
  }
  expect(documentOf(await apply('--yes --json'))).toMatchObject({
    ok: false,
    error: { code: 'MUSTER_E_SITES_INCOMPLETE' },
    sites: [{ state: 'passed' }, { state: 'offline' }],
  })
})
