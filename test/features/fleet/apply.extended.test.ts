/** Runs the real CLI and remote API against fake sites. test/k3s/fleet.test.ts uses real daemons. */
import { expect, it } from 'vitest'
import { documentOf, Screen } from '../../cli/run.ts'
import { eventually } from '../../eventually.ts'
import { APP, commandsOf, exits, FLEET, prints, setUp, V1, V2 } from './fake-fleet.ts'

it('`sites apply` previews how each site differs from the fleet file, applies the changes in order, and changes nothing when run again', async () => {
  const { a, b, write, apply } = await setUp()
  write(
    'fleet.yaml',
    Buffer.from(`\uFEFF${FLEET.replace(V1, V2)}sites: {b: {settings: b.yaml}}\r\n`, 'utf16le'),
  )
  write('b.yaml', 'muster: {replace_after: 1h}')
  write('till.yaml', `${APP}data: {}\n`)
  expect(await apply('--dry-run')).toMatchObject({
    code: 4,
    stdout: expect.stringMatching(/b: replace_after: .* 3600s/),
  })
  expect(await apply('--json')).toEqual(exits(2, 'add --yes'))
  expect(commandsOf(a)).toBe('')
  expect(await apply('--yes', new Screen(true))).toEqual(exits(0, '\x1b[Kwave 2 of 2 (rest): 1 passed'))
  write('till.yaml', `\uFEFF${APP}data: {}\n`.replaceAll('\n', '\r\n'))
  expect(documentOf(await apply('--json'))).toMatchObject({ changed: false })
  expect([commandsOf(a), commandsOf(b)]).toEqual(['upgrade,manifest', 'config,upgrade,manifest'])
  write('fleet.yaml', FLEET.replace(V1, V2))
  expect(await apply()).toEqual(prints(0, 'that stay: replace_after, operators'))
  expect(await Promise.all([apply('--yes --prune'), apply('--yes --prune')])).toEqual([exits(0), exits(0)])
  expect([b.settings.replaceAfterMs, b.commands.length]).toEqual([a.settings.replaceAfterMs, 4])
})

it('`sites apply` does not proceed to later sites while an app keeps restarting, even in a second run that finds the app already applied', async () => {
  const { a, b, write, apply } = await setUp()
  let restarts = 0
  a.readiness = () => ({ restarts: restarts++, steadyMs: 0 })
  write('till.yaml', `${APP}data: {}\n`)
  expect(await apply()).toEqual(exits(1, 'a: the soak was interrupted twice: the app till has restarted'))
  expect(await apply()).toEqual(exits(1, 'revert the folder'))
  expect([commandsOf(a), commandsOf(b)]).toEqual(['manifest', ''])
})

it('`sites apply` exits with 1 and skips later sites if someone else changes the app at a site that has just been updated', async () => {
  const { a, b, write, apply } = await setUp()
  write('till.yaml', `${APP}data: {}\n`)
  a.readiness = () => {
    a.setApp('till', APP)
    return {}
  }
  expect([await apply(), commandsOf(b)]).toEqual([exits(1, 'a: no longer matches the folder'), ''])
})

it('`sites apply` does not update the third wave if an app in the first wave has been reverted during the run', async () => {
  const { a, b, c, write, apply } = await setUp()
  write('fleet.yaml', FLEET.replace('soak:', '  - {name: last, sites: [c]}\nsoak:'))
  write('till.yaml', `${APP}data: {}\n`)
  b.readiness = () => {
    a.setApp('till', APP)
    return {}
  }
  expect([await apply(), commandsOf(c)]).toEqual([exits(1, 'a: no longer matches the folder'), ''])
})

it.for<[string, object, number, string]>([
  ['continues if an app is unready in only one poll', { blockers: [{ reason: 'down' }] }, 1, ''],
  ['halts if an app’s readiness stays unknown', { sha256: V2 }, 99, 'a: timed out'],
  ['halts if a first-wave Job has failed', { blockers: [{ reason: 'Job x', isFinal: true }] }, 1, 'Job x'],
])(
  '`sites apply` rechecks the first wave before it starts the third wave, and %s',
  async ([, state, times, error]) => {
    const { a, b, c, write, apply } = await setUp()
    write('fleet.yaml', FLEET.replace('soak:', '  - {name: last, sites: [c]}\nsoak:'))
    write('till.yaml', `${APP}data: {}\n`)
    let polls = 0
    a.readiness = () => (commandsOf(b) !== '' && polls++ < times ? state : {})
    expect([await apply('--yes --timeout 2s'), commandsOf(c)]).toEqual(
      error ? [exits(1, error), ''] : [exits(0), 'manifest'],
    )
  },
)

it('`sites apply` replaces an outdated pod that keeps a StatefulSet unready, even if the site’s manifest is already up to date', async () => {
  const { a, apply } = await setUp()
  const object = { group: 'apps', kind: 'StatefulSet', namespace: 'shop', name: 'db' }
  a.readiness = () => ({
    blockers: a.unblocked.length > 0 ? [] : [{ reason: 'StatefulSet shop/db: it crashes', object }],
  })
  expect(await apply()).toEqual(exits(0, 'replacing the outdated pod db-0'))
  expect(a.unblocked).toEqual([{ name: 'db', keepCurrent: true }])
})

it('after a site’s OS rollout has halted, `sites apply` requires --retry for the same image, but not for a return to the previous image', async () => {
  const { a, b, write, apply } = await setUp()
  a.nextRollout = { state: 'halted', reason: 'no disk' }
  write('fleet.yaml', FLEET.replace(V1, V2))
  expect(await apply()).toEqual(exits(1, 'is halted: no disk'))
  expect([await apply(), commandsOf(a)]).toEqual([exits(1, 'add --retry'), 'upgrade'])
  expect([await apply('--yes --retry'), commandsOf(a)]).toEqual([exits(1), 'upgrade,upgrade'])
  a.nextRollout = {}
  write('fleet.yaml', FLEET)
  expect([await apply(), a.rollout?.state, commandsOf(b)]).toEqual([exits(0), 'done', ''])
})

it('`sites apply` does not time out while a site’s rollout waits for its maintenance window', async () => {
  const { a, write, apply } = await setUp()
  const detail = 'waits for its maintenance window, 02:00-03:00'
  a.nextRollout = {
    state: 'running',
    nodes: [{ name: 'till', role: 'server', state: 'waiting', detail, isScheduled: true }],
  }
  write('fleet.yaml', `${FLEET.replace(V1, V2)}window: 02:00-03:00`)
  const running = apply('--yes --timeout 1ms')
  await eventually(() => expect(a.commands).toMatchObject([{ policy: { window: '02:00-03:00' } }]))
  const asked = a.statusRequests
  await eventually(() => expect(a.statusRequests).toBeGreaterThan(asked + 3))
  Object.assign(a, { digest: V2, rollout: { ...a.rollout, state: 'done' } })
  expect(await running).toEqual(exits(0, detail))
})

it('`sites apply` skips an offline site and updates it in a later run, but halts if the whole first wave is offline', async () => {
  const { a, b, write, apply } = await setUp()
  write('till.yaml', `${APP}data: {}\n`)
  await b.api.close()
  expect(await apply()).toMatchObject({ code: 7, stdout: expect.stringContaining('again later for b') })
  b.listen()
  await a.api.close()
  expect([await apply('--yes --timeout 1ms'), commandsOf(b)]).toEqual([
    exits(3, 'no site of the first wave'),
    '',
  ])
  const stderr = new Screen()
  const running = apply('--yes', stderr)
  await eventually(() => expect(stderr.text).toContain('starts'))
  a.listen()
  expect([await running, commandsOf(b)]).toEqual([exits(0), 'manifest'])
})

it('`sites apply` requires --delete-volumes to delete a volume, --remove-own-key to remove the user’s operator key, and a matching network name at each site', async () => {
  const { a, b, write, apply } = await setUp()
  a.setApp('till', APP.replace('ConfigMap', 'PersistentVolumeClaim'))
  expect([await apply(), commandsOf(a)]).toEqual([exits(1, 'add --delete-volumes'), ''])
  a.network = 'c'
  expect(await apply('--yes --delete-volumes')).toEqual(exits(1, 'but the folder expects a'))
  write('fleet.yaml', `${FLEET}sites: {a: {network: c}}`)
  expect(await apply('--yes --delete-volumes')).toEqual(exits(0))
  write('common.yaml', `muster: {operators: [${b.id}]}`)
  expect([await apply(), commandsOf(a)]).toEqual([exits(1, 'add --remove-own-key'), 'manifest'])
  expect([await apply('--yes --remove-own-key'), commandsOf(b)]).toEqual([
    exits(1, 'a key that the folder lists'),
    '',
  ])
  expect(a.settings.operators).toEqual([b.id])
})

it('if one site fails its pre-checks, `sites apply` updates the apps at the other sites of that wave, but starts no later wave', async () => {
  const { a, b, c, write, apply } = await setUp()
  const fleet = FLEET.replace('[a]', '[a, c]')
  write('fleet.yaml', fleet)
  write('till.yaml', `${APP}data: {}\n`)
  a.network = b.network = 'other'
  expect(await apply('--dry-run')).toEqual(exits(1, 'set sites.b.network'))
  b.network = 'b'
  expect([await apply(), ...[a, b, c].map(commandsOf)]).toEqual([
    exits(1, 'a: the context a'),
    '',
    '',
    'manifest',
  ])
  Object.assign(a, { network: 'a', nextRollout: { state: 'halted' } })
  write('fleet.yaml', FLEET.replace(V1, V2))
  await apply()
  write('fleet.yaml', fleet.replace(V1, V2))
  expect([await apply(), commandsOf(c)]).toEqual([exits(1, 'add --retry'), 'manifest'])
})

it('`sites apply` does not send an OS image to the other sites of a wave if the image has already failed at one site', async () => {
  const { a, c, write, apply } = await setUp()
  a.failedImages.push({ digest: V2, reason: 'till: no boot' })
  write('fleet.yaml', FLEET.replace('[a]', '[a, c]').replace(V1, V2))
  expect([await apply(), commandsOf(c)]).toEqual([exits(1, 'add --retry'), ''])
})

it.for([
  ['a misspelt key', 'soak:', 'saok:', ':4: saok: unknown key'],
  ['a duration without a unit', '400ms', '5', ':4: soak: must be a duration'],
  ['a duplicate site', '[b]', '[a]', ':3: waves.1.sites.0: a is listed twice'],
  ['a path to a missing manifest', 'till.yaml', 'til.yaml', ':8: apps.till.source: '],
  ['a chart without a version', 'till.yaml', 'oci://registry.example/till', 'needs a version'],
  [
    'Helm values for an app that is not a Helm chart',
    'till.yaml',
    'till.yaml, values: common.yaml',
    'only a Helm chart has values',
  ],
  ['an OS image without a digest', 'https', 'docker', ':6: image: the digest of this image is unknown'],
  ['a share above 100%', '[b]', '[b], max_failed: 101%', ':3: waves.1.max_failed: must be a number of sites'],
  ['a mistyped revoked key', 'soak:', 'revoked: [12D3KooWabc]\nsoak:', ':4: revoked.0: must be a public key'],
  ['a misspelt inline setting', 'common.yaml', '{adress: 10.0.0.1}', ':5: settings.adress: '],
  ['an app that is also retired', 'soak:', 'retire: till\nsoak:', 'apps.till: is also listed under `retire`'],
  ['two apps that share an object', 'apps:', 'apps:\n  pos: {source: till.yaml}', 'add `retire: [OLD-NAME]`'],
  ['an app that is set to false', '{source: till.yaml}', 'false', 'or the word `none`'],
  [
    'a label for a mistyped key',
    'soak:',
    'labels: {anna: laptop}\nsoak:',
    ':4: labels.anna: must be a map from public keys',
  ],
  ['an entry for a site in no wave', 'soak:', 'sites: {bb: {}}\nsoak:', ':4: sites.bb: is in no wave'],
  ['an empty bucket', 'soak:', 'bucket:\nsoak:', ':4: bucket: must be a map'],
  [
    'site-specific settings for an undefined app',
    'apps:',
    'sites: {b: {apps: {til: {}}}}\napps:',
    ':7: sites.b.apps.til: has no source',
  ],
] as const)(
  '`sites apply` exits with 2 before it contacts any site if fleet.yaml has %s',
  async ([, right, wrong, message]) => {
    const { a, write, apply } = await setUp()
    write('fleet.yaml', FLEET.replace(right, wrong))
    expect([await apply(), a.statusRequests]).toEqual([exits(2, message), 0])
  },
)
