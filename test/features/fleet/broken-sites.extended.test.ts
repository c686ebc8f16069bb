/** `muster sites apply` in a fleet in which something is broken, or in which a change is urgent. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { StatusRollout } from '../../../src/core/status/status.ts'
import { documentOf, Screen } from '../../cli/run.ts'
import { eventually } from '../../eventually.ts'
import { APP, commandsOf, exits, FLEET, NEW_APP, newKey, setUp, THREE_WAVES, V1, V2 } from './fake-fleet.ts'

const TWO_PILOTS = FLEET.replace('[a]', '[a, c]')
const FAILED_JOB = { blockers: [{ reason: 'Job x has failed', isFinal: true }] }
const waiting = (name: string, detail = 'waits'): StatusRollout['nodes'][number] => ({
  ...{ name, detail },
  role: 'server',
  state: 'waiting',
})

it('`sites apply --accept-downtime` keeps the quorum check at a site with three servers, whose dead machine does not fail the wave', async () => {
  const { a, b, c, write, apply } = await setUp()
  a.otherServers = { two: true, three: false }
  a.nextRollout = { state: 'running', nodes: ['till', 'two', 'three'].map((name) => waiting(name)) }
  write('fleet.yaml', TWO_PILOTS.replace(V1, V2))
  expect((await apply('--dry-run')).stdout).toContain('a: the machine three is down')
  expect(documentOf(await apply('--yes --accept-downtime --json'))).toMatchObject({
    sites: [{ state: 'blocked' }, { state: 'passed' }, { state: 'passed' }],
  })
  expect([a, b, c].map(({ commands }) => commands)).toMatchObject(
    [false, true, true].map((acceptDowntime) => [{ policy: { acceptDowntime } }]),
  )
})

it('`sites apply` halts the later waves while a pilot that was seen in the last 24 hours is offline, unless it is skipped', async () => {
  const { a, b, folder, write, apply } = await setUp()
  write('fleet.yaml', TWO_PILOTS)
  await apply()
  await a.api.close()
  write('till.yaml', NEW_APP)
  expect([await apply('--yes --timeout 1s'), commandsOf(b)]).toEqual([exits(1, 'add --skip a'), ''])
  expect([await apply('--yes --skip a'), commandsOf(b)]).toEqual([exits(0), 'manifest'])
  const contexts = readFileSync(join(folder, 'contexts.yaml'), 'utf8')
  write('contexts.yaml', contexts.replace(/20\d\d-\d\d-\d\dT/g, '2001-01-01T'))
  write('till.yaml', APP)
  expect([await apply(), commandsOf(b)]).toEqual([exits(7), 'manifest,manifest'])
})

it('a site of the second wave that the release has cut off halts every run, until one run skips it', async () => {
  const { b, c, write, apply } = await setUp()
  write('fleet.yaml', THREE_WAVES)
  write('till.yaml', NEW_APP)
  b.readiness = () => {
    if (b.commands.length > 0) void b.api.close()
    return { steadyMs: 0 }
  }
  expect(await apply('--yes --timeout 1s')).toEqual(
    exits(1, 'check whether the release has cut the site off'),
  )
  expect([await apply('--yes --timeout 1s'), commandsOf(c)]).toEqual([exits(1, 'add --skip b'), ''])
  expect([await apply('--yes --skip b'), commandsOf(c)]).toEqual([exits(0), 'manifest'])
  write('till.yaml', APP)
  expect([await apply('--yes --timeout 1s'), commandsOf(c)]).toEqual([exits(7), 'manifest,manifest'])
})

it('`sites apply` warns that it cannot guard against cut-off sites only if no pilot can write or read its release record', async () => {
  const { a, b, write, apply } = await setUp()
  write('fleet.yaml', THREE_WAVES)
  expect((await apply()).stderr).not.toContain('release record')
  a.canAccessRecord = false
  write('till.yaml', NEW_APP)
  expect(await apply()).toEqual(
    exits(0, 'warning: a later run will not halt for sites that this wave cuts off'),
  )
  await b.api.close()
  expect(await apply()).toEqual(exits(7, 'warning: cannot tell whether an earlier run has cut off b,'))
  a.canAccessRecord = true
  expect((await apply()).stderr).not.toContain('release record')
})

it('a site of the second wave that goes offline after it has passed its soak does not halt the next run', async () => {
  const { b, c, write, apply } = await setUp()
  write('fleet.yaml', THREE_WAVES)
  write('till.yaml', NEW_APP)
  expect(await apply('--yes --only a,b')).toEqual(exits(0))
  await b.api.close()
  expect([await apply('--yes --timeout 1s'), commandsOf(c)]).toEqual([exits(7), 'manifest'])
})

it('`sites apply` prints the changes of a site that comes online during the run, and makes no reset or key addition that the preview did not show', async () => {
  const { a, b, c, key, write, apply } = await setUp()
  const leaver = newKey(a)
  write(
    'fleet.yaml',
    `${FLEET.replace('[b]', '[b, c]')}sites: {c: {settings: {operators: [${key.id}, ${leaver}]}}}`,
  )
  write('common.yaml', 'muster: {volume_backups: never, replace_after: 1h}')
  b.settings = { ...b.settings, address: '192.168.3.50' }
  c.settings = { ...c.settings, operators: [key.id, leaver] }
  await b.api.close()
  let isFirstLook = true
  a.readiness = () => {
    if (isFirstLook) b.listen()
    isFirstLook = false
    c.settings = { ...c.settings, operators: [key.id] }
    return {}
  }
  const { code, stdout, stderr } = await apply('--yes --prune')
  expect(stderr).toContain('b: address: 192.168.3.50 → not set (reset to the default')
  expect(stdout).toContain('b: not changed, because the preview did not show the reset of address')
  expect(stdout).toContain(`c: not changed, because the preview did not show the new key ${leaver}`)
  expect([code, ...[a, b, c].map(commandsOf)]).toEqual([8, 'config', '', ''])
})

it('`sites apply` gives an app to a site with a paused rollout and to its neighbour, and reports the rollout', async () => {
  const { a, b, c, write, apply } = await setUp()
  write('fleet.yaml', TWO_PILOTS.replace(/image:.*\n/, ''))
  a.rollout = { kind: 'os', number: 1, state: 'paused', reason: null, target: 'v9', isBack: false, nodes: [] }
  write('till.yaml', NEW_APP)
  expect(await apply()).toMatchObject({
    ...exits(0, 'a has a fault that is older than the release: the rollout of v9 is paused'),
    stdout: expect.stringContaining('a: the rollout of v9 is paused'),
  })
  expect([a, b, c].map(commandsOf)).toEqual(['manifest', 'manifest', 'manifest'])
})

it('`sites apply` only reports an app that failed before the release, but keeps halting for one that failed after it', async () => {
  const { a, b, write, apply } = await setUp()
  a.setApp('kiosk', APP.replace('till', 'kiosk'))
  a.readiness = (app) => (app === 'kiosk' ? FAILED_JOB : {})
  write('till.yaml', NEW_APP)
  expect([await apply(), commandsOf(b)]).toEqual([
    exits(0, 'older than the release: the app kiosk'),
    'manifest',
  ])

  a.readiness = (app) => (app === 'kiosk' || a.commands.length > 1 ? FAILED_JOB : {})
  write('till.yaml', `${NEW_APP}# bad\n`)
  expect(await apply()).toEqual(exits(1, 'a: the app till is not ready'))
  write('till.yaml', `${NEW_APP}# still bad\n`)
  expect([await apply(), commandsOf(b)]).toEqual([exits(1, 'revert the folder'), 'manifest'])
})

it('`sites apply` does not send an app to later waves if it was already broken at every pilot', async () => {
  const { a, b, write, apply } = await setUp()
  a.readiness = () => FAILED_JOB
  write('till.yaml', NEW_APP)
  expect([await apply('--yes --timeout 1s'), commandsOf(b)]).toEqual([
    exits(1, 'none of its sites has shown that the app till works'),
    '',
  ])
})

it('`sites apply` halts if the Job of a CronJob fails during the soak', async () => {
  const { a, b, write, apply } = await setUp()
  const failing = [{ name: 'shop/report', reason: 'the Job report-1 has failed', isFinal: true }]
  a.readiness = () => ({ failingCronJobs: a.commands.length > 0 ? failing : [] })
  write('till.yaml', NEW_APP)
  expect([await apply(), commandsOf(b)]).toEqual([
    exits(1, 'the CronJob shop/report of the app till fails'),
    '',
  ])
})

it('a site that refuses the folder halts `sites apply` without a hint to revert, unless `max_failed` allows it or --only leaves it out', async () => {
  const { a, b, c, write, apply } = await setUp()
  a.network = 'other'
  write('fleet.yaml', TWO_PILOTS)
  write('till.yaml', NEW_APP)
  const halted = await apply()
  expect([halted, halted.stderr.includes('revert')]).toEqual([exits(1, '--skip NAME'), false])
  expect([await apply('--yes --only b'), commandsOf(b)]).toEqual([exits(0), 'manifest'])
  expect(await apply('--yes --only bb')).toEqual(exits(2, 'bb matches no site'))
  write('fleet.yaml', TWO_PILOTS.replace('[a, c]', '[a, c], max_failed: 50%'))
  write('till.yaml', APP)
  expect([await apply(), commandsOf(b), commandsOf(c)]).toEqual([
    exits(8),
    'manifest,manifest',
    'manifest,manifest',
  ])
})

it('`sites apply` removes a revoked key from all sites before the first wave, also from skipped sites and from a site’s own list', async () => {
  const { a, b, c, key, write, apply } = await setUp()
  const leaver = newKey(a)
  for (const site of [a, b, c]) site.settings = { ...site.settings, operators: [key.id, leaver] }
  a.setApp('till', APP.replace('ConfigMap', 'PersistentVolumeClaim'))
  const own = `sites: {b: {settings: {operators: [${key.id}, ${leaver}]}}}`
  write('fleet.yaml', `${FLEET.replace('[b]', '[b, c]')}revoked: [${leaver}]\n${own}`)
  expect(await apply('--yes --skip c')).toEqual(exits(1, 'add --delete-volumes'))
  expect(await apply('--yes --delete-volumes')).toEqual(exits(0))
  expect([a, b, c].map(({ settings }) => settings.operators)).toEqual([[key.id], [key.id], [key.id]])
  expect([a, b, c].map(commandsOf)).toEqual(['config,manifest', 'config', 'config'])
})

it('`sites apply --yes` revokes a key at a site whose apps cannot be listed, and warns about contexts in no wave', async () => {
  const { b, key, write, apply } = await setUp()
  const leaver = newKey(b)
  b.settings = { ...b.settings, operators: [key.id, leaver] }
  b.canListApps = false
  write('fleet.yaml', `${FLEET.replace('[b]', '[b], max_failed: 1')}revoked: [${leaver}]`)
  expect(await apply()).toEqual(exits(8, 'no key is revoked at contexts in no wave: c'))
  expect(b.settings.operators).toEqual([key.id])
  expect((await apply()).stdout).toMatch(/1 passed, 1 failed\n$/)
})

it('`sites apply` leaves out a site whose key file is missing, but does not hide that a revoked key may still work there', async () => {
  const { a, b, write, apply } = await setUp()
  write('contexts.yaml', JSON.stringify({ contexts: { a: a.context, b: { ...b.context, key: 'lost.pem' } } }))
  write('till.yaml', NEW_APP)
  expect(await apply()).toMatchObject({ code: 6, stdout: expect.stringContaining('lost.pem cannot be read') })
  expect([await apply('--yes --skip b'), commandsOf(a)]).toEqual([exits(0), 'manifest'])
  write('fleet.yaml', `${FLEET}revoked: [${newKey(a)}]`)
  expect(await apply('--yes --skip b')).toEqual(exits(1, 'a revoked key may still work at b'))
})

it('an allowed failure in an earlier wave does not cause a hint to revert when a later site refuses the folder', async () => {
  const { b, c, write, apply } = await setUp()
  write('fleet.yaml', THREE_WAVES.replace('[b]', '[b], max_failed: 1'))
  write('till.yaml', NEW_APP)
  b.readiness = () => (b.commands.length > 0 ? FAILED_JOB : {})
  c.network = 'other'
  expect(await apply()).toEqual(exits(1, 'hint: fix the cause at each site'))
})

it('an app reaches all waves while the pilot’s image waits for its window, and a run with --exit-if-scheduled exits with 5', async () => {
  const { a, b, write, apply } = await setUp()
  a.nextRollout = {
    state: 'running',
    nodes: [{ ...waiting('till', 'waits for its maintenance window, 22:00-23:00'), isScheduled: true }],
  }
  write('fleet.yaml', `${FLEET.replace(V1, V2)}window: 22:00-23:00`)
  write('till.yaml', NEW_APP)
  expect(await apply('--yes --exit-if-scheduled')).toEqual(exits(5, 'maintenance window'))
  expect([commandsOf(a), commandsOf(b)]).toEqual(['upgrade,manifest', 'manifest'])

  const stderr = new Screen()
  const running = apply('--yes', stderr)
  await eventually(() => expect(stderr.text).toContain('a: waiting: the rollout'))
  expect(commandsOf(b)).toBe('manifest')
  Object.assign(a, { digest: V2, rollout: { ...a.rollout, state: 'done' } })
  expect([await running, commandsOf(b)]).toEqual([exits(0), 'manifest,upgrade'])
})

it('`sites apply` waits for a rollout that keeps a site from telling what a new app would delete, but refuses without a rollout', async () => {
  const { a, write, apply } = await setUp()
  write('fleet.yaml', `${FLEET}  menu: {source: menu.yaml}\n`)
  write('menu.yaml', APP.replace('till', 'menu'))
  a.canCheckLeftovers = false
  expect(await apply()).toEqual(exits(1, 'the app menu may lose'))

  const rollout = {
    kind: 'distribution',
    number: 1,
    reason: null,
    target: null,
    isBack: false,
    nodes: [],
  } as const
  a.rollout = { ...rollout, state: 'running' }
  const stderr = new Screen()
  const run = apply('--yes', stderr)
  await Promise.race([run, eventually(() => expect(stderr.text).toContain('wave 1 of 2 (pilot) starts'))])
  expect(commandsOf(a)).toBe('')

  a.canCheckLeftovers = true
  a.rollout = { ...rollout, state: 'done' }
  expect([await run, commandsOf(a)]).toEqual([exits(0), 'manifest'])
})

it('`sites apply` waits for a site that could tell what a new app would delete during the preview, but cannot when its wave starts', async () => {
  const { a, b, write, apply } = await setUp()
  write('fleet.yaml', `${FLEET}  menu: {source: menu.yaml}\n`)
  write('menu.yaml', APP.replace('till', 'menu'))
  a.readiness = () => {
    if (a.manifestOf('menu') !== null) b.canCheckLeftovers = false
    return {}
  }
  const stderr = new Screen()
  const run = apply('--yes', stderr)
  await Promise.race([
    run,
    eventually(() => expect(stderr.text).toContain('b: waiting: the app menu may lose')),
  ])
  expect(commandsOf(b)).toBe('')

  a.readiness = () => ({})
  b.canCheckLeftovers = true
  expect([await run, commandsOf(b)]).toEqual([exits(0), 'manifest'])
})

it('`sites apply` says why a site cannot tell what a new app would delete, and how to continue, if that outlasts the time limit', async () => {
  const { a, b, write, apply } = await setUp()
  write('fleet.yaml', `${FLEET}  menu: {source: menu.yaml}\n`)
  write('menu.yaml', APP.replace('till', 'menu'))
  a.readiness = () => {
    if (a.manifestOf('menu') !== null) b.canCheckLeftovers = false
    return {}
  }

  expect([await apply('--yes --timeout 1s'), commandsOf(b)]).toEqual([
    exits(1, 'Fix that so that muster can tell, or add --delete-volumes'),
    '',
  ])
})
