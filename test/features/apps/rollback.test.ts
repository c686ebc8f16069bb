import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { parseManifestValues } from '../../../src/config/manifest/read-manifest.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { acceptedAnswer, LEADER_TIMEOUT_ANSWER } from '../../../src/core/plan/commands.ts'
import { HISTORY_ROUTES, type Readiness, WORKLOAD_ROUTES } from '../../../src/features/apps/api.ts'
import { noKubernetesApiError } from '../../../src/features/apps/apps.ts'
import { parseDefinitions } from '../../../src/features/apps/cli/manifest-source.ts'
import {
  EMPTY_APP_HISTORY,
  type History,
  recordOutcome,
  recordRollback,
  recordVersions,
} from '../../../src/features/apps/core/history.ts'
import type { Outcome } from '../../../src/features/apps/core/outcomes.ts'
import { bindRoutes } from '../../../src/host/api/routing.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { run } from '../../cli/run.ts'
import { testDirectory } from '../../directories.ts'

const lab = useDaemon()
const app = (...words: string[]) => run(['app', ...words, '--socket', lab().socket])
const manifestOf = (price: string): string =>
  `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: till, namespace: cafe}\ndata: {price: ${price}}\n`

const texts = new Map<string, string>()
let history: History
let sinceRestartMs: number
let crashingRevision: Readiness['crashingRevision']
let canMark: boolean
let namespaces: string[]

const versions = () => history.apps[0]?.versions ?? []
const currentPrice = () => /price: (\w+)/.exec(texts.get(versions().at(-1)?.sha256 ?? '') ?? '')?.[1]

/** Makes a manifest the app's current version, as the servers would. */
function record(text: string, outcome: Outcome, steadyMs = 0): void {
  const [sha256, index] = [sha256Hex(text), history.index + 1]
  texts.set(sha256, text)
  const current = {
    name: 'till',
    sha256,
    content: sha256,
    index,
    at: null,
    who: null,
    why: null,
    images: new Set<string>(),
  }
  history = recordVersions(history, { era: '', index, apps: [current], unreadApps: [], archives: [] })
  history = recordOutcome(history, {
    name: 'till',
    number: versions().at(-1)?.number ?? 0,
    sha256,
    outcome,
    steadyMs,
  })
  const objects = parseDefinitions(text).map(({ value: _, ...object }) => object)
  lab().daemon.appsNow = [{ name: 'till', sha256, state: 'applied', reason: null, objects }]
}

beforeEach(async () => {
  const { daemon } = lab()
  history = EMPTY_APP_HISTORY
  canMark = true
  sinceRestartMs = 86_400_000
  crashingRevision = undefined
  namespaces = []
  daemon.planSettings = {
    index: 4,
    settings: { ...CLUSTER, maxNodes: 9, distribution: 'k3s', k3s: defaultKubernetesSettings() },
  }
  daemon.onOrder = () => {
    const sent = daemon.receivedManifests.at(-1)
    if (sent !== undefined) record(sent.text, 'ready')
  }
  const routes = [
    ...bindRoutes(
      { readiness: WORKLOAD_ROUTES.readiness },
      {
        readiness: () => ({
          apps: [
            {
              name: 'till',
              sha256: versions().at(-1)?.sha256 ?? '',
              blockers: [],
              failingCronJobs: [],
              urls: [],
              isUnknown: false,
              restarts: 2,
              sinceRestartMs,
              crashingRevision,
              steadyMs: 20_000,
            },
          ],
        }),
      },
    ),
    ...bindRoutes(
      {
        ...HISTORY_ROUTES,
        createNamespace: WORKLOAD_ROUTES.createNamespace,
        finishRollback: WORKLOAD_ROUTES.finishRollback,
      },
      {
        finishRollback() {
          throw noKubernetesApiError()
        },
        appHistory: () => ({ versions: versions(), names: ['till'], rollback: history.apps[0]?.rollback }),
        appManifest: ({ number }) => ({
          text: texts.get(versions().find((each) => each.number === number)?.sha256 ?? '') ?? null,
        }),
        markRollback({ rollback }) {
          if (!canMark) throw noKubernetesApiError()
          history = recordRollback(history, 'till', rollback)
          return {}
        },
        createNamespace: ({ name }) => ({ isNew: namespaces.push(name) > 0 }),
      },
    ),
    ...daemon.featureRoutes(),
  ]
  daemon.featureRoutes = () => routes
  // The command compares the app's checksum with the settings before it sends a change.
  const { settings } = daemon.planSettings
  Object.defineProperty(daemon, 'planSettings', {
    get: () => {
      const manifests = daemon.appsNow.map(({ name, sha256 }) => ({ name, sha256, url: null }))
      return { index: 4, settings: { ...settings, k3s: { ...defaultKubernetesSettings(), manifests } } }
    },
  })
  await lab().start()
})

it('`muster app apply` keeps the labels and annotations of a Namespace that the new manifest lacks but needs', async () => {
  const metadata = {
    name: 'cafe',
    labels: { 'pod-security.kubernetes.io/enforce': 'restricted' },
    annotations: { open: 'yes' },
  }
  const namespace = { apiVersion: 'v1', kind: 'Namespace', metadata }
  record(`${manifestOf('old')}---\n${JSON.stringify(namespace)}\n`, 'steady')
  const file = join(testDirectory(), 'till.yaml')
  writeFileSync(file, manifestOf('new'))
  expect((await app('apply', file)).code).toBe(0)
  expect(parseManifestValues(lab().daemon.receivedManifests[0]?.text ?? '')[0]).toEqual(namespace)
  expect((await app('apply', file, '--dry-run')).stdout).toContain('is unchanged')
})

describe('muster app rollback', () => {
  it('returns to the only working version after five refused updates, which `app history` marks', async () => {
    record(manifestOf('good'), 'ready')
    for (const attempt of [1, 2, 3, 4, 5]) record(manifestOf(`try${attempt}`), 'refused')
    expect((await app('history', 'till')).stdout).toMatch(/^1 +ready .*\n3 +refused /m)
    const { code, stderr } = await app('rollback', 'till')
    expect([code, stderr]).toEqual([0, expect.stringContaining('Skipping version 5, which was refused')])
    expect(currentPrice()).toBe('good')
  })

  it('skips a version with the content that is crashing now, although both are recorded as ready', async () => {
    for (const price of ['good', 'crashing']) record(manifestOf(price), 'steady')
    record(manifestOf('typo'), 'refused')
    record(manifestOf('crashing'), 'steady')
    sinceRestartMs = 20_000
    expect((await app('rollback', 'till')).stderr).toContain('Skipping version 2, which is the same as')
    expect(currentPrice()).toBe('good')
  })

  it.for<[Readiness['crashingRevision'], Outcome[], string]>([
    ['only', ['refused', 'refused'], 'first'],
    ['previous', ['not-ready', 'refused'], 'first'],
    ['previous', ['refused', 'not-ready'], 'first'],
    ['only', ['not-ready', 'refused'], 'second'],
    ['only', ['not-ready'], 'second'],
    [undefined, ['refused'], 'second'],
  ])(
    'with the crashing revision %s and the later outcomes %j, returns to the %s version',
    async ([revision, outcomes, expected]) => {
      for (const price of ['first', 'second']) record(manifestOf(price), 'steady')
      for (const [attempt, outcome] of outcomes.entries()) record(manifestOf(`try${attempt}`), outcome)
      crashingRevision = revision
      const { stderr } = await app('rollback', 'till')
      expect(currentPrice()).toBe(expected)
      expect(stderr.includes('Skipping version 2, which is crashing now')).toBe(expected === 'first')
    },
  )

  it.for<[string, Outcome, number]>([
    ['young', 'refused', 86_400_000],
    ['young', 'not-ready', 20_000],
    ['proven', 'refused', 20_000],
    ['proven', 'steady', 20_000],
  ])(
    'returns to the %s version if an update two minutes after the young one is %s, and a container restarted %i ms ago',
    async ([expected, outcome, restartedMs]) => {
      record(manifestOf('proven'), 'steady', 86_400_000)
      record(manifestOf('young'), 'steady', 120_000)
      record(manifestOf('update'), outcome)
      sinceRestartMs = restartedMs
      expect([(await app('rollback', 'till')).code, currentPrice()]).toEqual([0, expected])
    },
  )

  it('undoes an earlier rollback that has finished', async () => {
    for (const price of ['old', 'new']) record(manifestOf(price), 'steady')
    await app('rollback', 'till')
    expect(currentPrice()).toBe('old')
    await app('rollback', 'till')
    expect(currentPrice()).toBe('new')
  })

  it.for([
    ['without --to', [], 'd'],
    ['with --to for a version that the rollback has pushed out of the history', ['--to', '1'], 'a'],
  ] as const)('does not undo itself if it is repeated %s after a timeout', async ([, flags, expected]) => {
    for (const price of 'abcde') record(manifestOf(price), 'steady')
    lab().daemon.answer = LEADER_TIMEOUT_ANSWER
    expect(await app('rollback', 'till', ...flags)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('To repeat this rollback, pass `--to'),
    })
    lab().daemon.answer = acceptedAnswer('done')
    expect(await app('rollback', 'till', ...flags)).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('Continuing the unfinished rollback'),
    })
    expect([currentPrice(), history.apps[0]?.rollback]).toEqual([expected, undefined])
  })

  it('needs --to if the cluster cannot record that the rollback has begun', async () => {
    for (const price of ['old', 'new']) record(manifestOf(price), 'steady')
    canMark = false
    expect([(await app('rollback', 'till')).code, currentPrice()]).toEqual([1, 'new'])
    expect([(await app('rollback', 'till', '--to', '1')).code, currentPrice()]).toEqual([0, 'old'])
  })

  it('fails, and says which pods to delete, if it cannot replace the pods of a StatefulSet', async () => {
    const database = '---\napiVersion: apps/v1\nkind: StatefulSet\nmetadata: {name: db, namespace: cafe}\n'
    for (const price of ['old', 'new']) record(manifestOf(price) + database, 'steady')
    const { code, stderr } = await app('rollback', 'till')
    expect([code, currentPrice()]).toEqual([1, 'old'])
    expect(stderr).toMatch(/the StatefulSet db may keep pods of the newer version.*delete those pods/s)
  })

  it('changes nothing if the kept manifest cannot be parsed', async () => {
    for (const price of ['old', 'new']) record(manifestOf(price), 'steady')
    texts.set(sha256Hex(manifestOf('old')), 'kind: [')
    expect((await app('rollback', 'till')).stderr).toContain('choose another version with --to')
    expect(currentPrice()).toBe('new')
  })

  it('creates the namespace that the earlier version uses but does not define', async () => {
    for (const price of ['old', 'new']) record(manifestOf(price), 'steady')
    await app('rollback', 'till')
    expect(namespaces).toEqual(['cafe'])
  })
})
