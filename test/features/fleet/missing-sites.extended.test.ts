/** A fleet in which sites are skipped, inaccessible, offline or at an old format level. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { documentOf } from '../../cli/run.ts'
import {
  commandsOf,
  exits,
  FLEET,
  failOnNewApp,
  NEW_APP,
  newKey,
  prints,
  setUp,
  THREE_WAVES,
} from './fake-fleet.ts'

const TWO_OTHERS = FLEET.replace('[b]', '[b, c]')

it.for(['--skip a', '--only b,c'])(
  'with %s, another site is the pilot, also in a repeated run',
  async (flag) => {
    const { b, c, write, apply } = await setUp()
    write('fleet.yaml', TWO_OTHERS.replace('c]', 'c], max_failed: 1'))
    write('till.yaml', NEW_APP)
    failOnNewApp(b)
    expect(await apply(`--yes ${flag}`)).toEqual(exits(1, 'so b goes first'))
    expect(await apply(`--yes ${flag}`)).toEqual(exits(1, 'b: the app till is not ready'))
    await b.api.close()
    expect([await apply(`--yes --timeout 1ms ${flag}`), commandsOf(c)]).toEqual([exits(3, '--skip'), ''])
  },
)

it('the substitute pilot is a site that runs the changed app', async () => {
  const { write, apply } = await setUp()
  write('fleet.yaml', `${TWO_OTHERS}sites: {b: {apps: {till: none}}}`)
  write('till.yaml', NEW_APP)
  expect(await apply('--dry-run --skip a')).toEqual(exits(4, 'so c goes first'))
})

it('sites without a context are reported, and the others get the release and the revocation', async () => {
  const { a, b, write, apply } = await setUp()
  write(
    'fleet.yaml',
    `${FLEET.replace('[b]', '[b, 012, shop-201, shop-*, depot-*]')}revoked: [${newKey(a)}]\nsites: {shop-201: {}}`,
  )
  write('till.yaml', NEW_APP)
  expect(await apply()).toEqual({
    code: 8,
    stdout: expect.stringMatching(
      /^012: no context is called 012 .*\nshop-201: no context .*\n2 passed, 2 skipped$/m,
    ),
    stderr: expect.stringMatching(/no context matches depot-\*.*may still work at 012, shop-201/s),
  })
  expect(commandsOf(b)).toBe('config,manifest')
  expect(await apply('--yes --only shop-201')).toEqual(exits(1, 'no context is called shop-201'))
})

it.for([
  ['an entry', '[b*]', 'sites: {bb: {apps: {till: none}}}', 'did you mean b?'],
  ['a group', '[b*]', 'groups: {north: [bb]}\nsites: {north: {apps: {till: none}}}', 'did you mean b?'],
  ['a group’s pattern', '[b*]', 'groups: {north: [v*]}\nsites: {north: {apps: {till: none}}}', 'matches v*'],
  ['a wave', '[bb]', '', 'did you mean b?'],
  ['a wave’s group', '[nroth]', 'groups: {north: [b]}', 'groups.north: is unused, but a wave lists nroth'],
] as const)('a mistyped name in %s is refused before anything is sent', async ([, wave, more, text]) => {
  const { a, b, write, apply } = await setUp()
  write('fleet.yaml', FLEET.replace('[b]', wave) + more)
  write('till.yaml', NEW_APP)
  expect([await apply(), commandsOf(a), commandsOf(b)]).toEqual([exits(2, text), '', ''])
})

it.for(['a', 'b'] as const)(
  'the site %s, which refused the key before the run, does not hold up the last wave, but makes the command exit with 6',
  async (name) => {
    const { [name]: site, c, write, apply } = await setUp()
    site.settings = { ...site.settings, operators: [newKey(site)] }
    write('fleet.yaml', THREE_WAVES)
    write('till.yaml', NEW_APP)
    expect(await apply('--dry-run')).toEqual(exits(6, `no access to ${name}`))
    const result = await apply('--yes --json')
    expect(result.code).toBe(6)
    expect(documentOf(result)).toMatchObject({
      ok: false,
      changed: true,
      error: { code: 'MUSTER_E_SITES_DENIED' },
      sites: expect.arrayContaining([
        expect.objectContaining({ name, state: 'skipped', reason: expect.stringContaining('key') }),
      ]),
    })
    expect(commandsOf(c)).toBe('manifest')
    expect(await apply(`--yes --skip ${name}`)).toEqual(exits(0))
  },
)

it('a site of format level 15 gets no settings, and the run fails', async () => {
  const { b, write, apply } = await setUp()
  b.level = 15
  write('fleet.yaml', `${FLEET}sites: {b: {settings: {max_nodes: 9}}}`)
  const { code, stdout, stderr } = await apply()
  expect(stdout + stderr).toContain('format level 15')
  expect(code).not.toBe(0)
  expect(commandsOf(b)).toBe('')
})

it('`sites raise-level` raises each site as far as its machines allow, and `sites` shows the levels', async () => {
  const { a, b, c, type } = await setUp()
  for (const [index, site] of [a, b, c].entries())
    Object.assign(site, { level: 16, supportedLevel: 18 - index })
  expect(await type(['sites', 'raise-level'])).toEqual(exits(2, '--yes'))
  expect(await type(['sites', 'raise-level', 'aa', '--yes'])).toEqual(exits(2, 'did you mean a?'))
  expect(await type(['sites', 'raise-level', '--yes'])).toEqual(
    prints(8, 'c: muster on till is too old (update it)\n2 raised, 1 refused'),
  )
  expect(documentOf(await type(['sites', '--json']))).toMatchObject({
    sites: [{ level: 18 }, { level: 17 }, { level: 16 }],
  })

  await b.api.close()
  expect(await type(['sites', 'raise-level', 'b', '--yes'])).toEqual(exits(7, 'not reached: b'))
})

it('`sites --max-offline` fails for a site that was not seen within that time, or never', async () => {
  const { b, c, folder, type, write } = await setUp()
  await c.api.close()
  expect(await type(['sites'])).toEqual(exits(0))
  expect(await type(['sites'], { leaving: AbortSignal.abort() })).toEqual(exits(1, 'interrupted'))
  expect(await type(['sites', '--max-offline', '1h'])).toEqual(exits(1, 'c (unreachable)'))
  c.listen()
  await b.api.close()
  expect(await type(['sites', '--max-offline', '1h'])).toEqual(exits(0))
  const contexts = readFileSync(join(folder, 'contexts.yaml'), 'utf8')
  write('contexts.yaml', contexts.replace(/20\d\d-\d\d-\d\dT/g, '2001-01-01T'))
  expect(await type(['sites', '--max-offline', '1h'])).toEqual(exits(1, 'b (unreachable)'))
})
