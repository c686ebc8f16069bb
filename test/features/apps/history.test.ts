import { randomBytes } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import type { AppArchive } from '../../../src/core/kubernetes/app-archives.ts'
import {
  ageTrimReports,
  EMPTY_APP_HISTORY,
  type History,
  type ObservedPlanApps,
  recordOutcome,
  recordRollback,
  recordVersions,
  trimOldest,
  unusedArchives,
} from '../../../src/features/apps/core/history.ts'
import { computeOutcome, type Outcome, rollbackTarget } from '../../../src/features/apps/core/outcomes.ts'
import { changeHistory, readHistory, readVersionManifest } from '../../../src/features/apps/history/store.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { fakeKubeSystem } from './kube-system.ts'

const upload = (image: string, build = ''): AppArchive => ({
  app: 'shop',
  sha256: sha256Hex(image + build),
  size: 1,
  images: [image],
  architectures: ['amd64'],
})
/** Builds a plan with the app "shop", whose manifest is only an image name. A null `image` removes the app. */
const plan = (
  index: number,
  image: string | null,
  archives: AppArchive[],
  changes: Partial<ObservedPlanApps['apps'][number]> = {},
): ObservedPlanApps => ({
  era: 'era',
  index,
  unreadApps: [],
  archives,
  apps:
    image === null
      ? []
      : [
          {
            name: 'shop',
            sha256: sha256Hex(image),
            content: image,
            index,
            at: null,
            who: null,
            why: null,
            images: new Set([image]),
            ...changes,
          },
        ],
})
const recorded = (...plans: ObservedPlanApps[]): History => plans.reduce(recordVersions, EMPTY_APP_HISTORY)
const versionsOf = ({ apps }: History) => apps[0]?.versions ?? []
const contentsOf = (history: History): string =>
  versionsOf(history)
    .map(({ content }) => content)
    .join('')
const sumsOf = (history: History) => versionsOf(history).map(({ archives }) => archives[0]?.sha256)
const MINUTE = 60_000
const DAY = 1_440 * MINUTE
const WEEK = 7 * DAY
const UPLOADS = [...'abcdef'].map((image) => upload(image))
const SIX = recorded(...[...'abcdef'].map((image, i) => plan(i, image, UPLOADS.slice(0, i + 1))))
const NOW = plan(5, 'f', UPLOADS)

describe('an uploaded container image', () => {
  it('is garbage-collected if neither a pod nor any of its app’s last five versions uses the image', () => {
    expect(contentsOf(SIX)).toBe('bcdef')
    expect(unusedArchives(SIX, NOW, [])).toEqual([upload('a')])
    expect(unusedArchives(SIX, NOW, ['a'])).toEqual([])
  })

  it.for<[string, ObservedPlanApps]>([
    ['its app was just removed', plan(6, null, UPLOADS.slice(1))],
    ['its app has not been applied yet', plan(6, 'f', [...UPLOADS.slice(1), upload('g')], { index: 5 })],
    ['its app’s Helm chart is not deployed yet', plan(6, 'g', UPLOADS, { images: null })],
    [
      'the garbage collector cannot read the app’s manifest',
      { ...plan(6, null, UPLOADS), unreadApps: ['shop'] },
    ],
    ['the garbage collector has an outdated plan', plan(4, 'e', UPLOADS)],
    ['another app’s manifest refers to it', plan(6, 'a', UPLOADS, { name: 'till' })],
  ])('is not garbage-collected if %s', ([, seen]) => {
    expect(unusedArchives(recordVersions(SIX, seen), seen, [])).toEqual([])
  })

  it('stays in the app’s version history after a new build is uploaded under the same tag', () => {
    const [first, second] = [upload('a'), upload('a', 'rebuilt')]
    const uploaded = recorded(plan(1, 'a', [first]), plan(2, 'a', [first, second], { index: 1 }))
    expect(sumsOf(uploaded)).toEqual([first.sha256])
    expect(sumsOf(recordVersions(uploaded, plan(3, 'a', [first, second])))).toEqual([
      first.sha256,
      second.sha256,
    ])
  })
})

it('retrying a failed Helm chart installation leaves the app’s version history unchanged', () => {
  expect(contentsOf(recordVersions(SIX, plan(6, 'f', UPLOADS, { sha256: 'retried' })))).toBe('bcdef')
})

it('muster trims an app’s version history oldest first, but keeps the last two versions if the app is not ready', () => {
  const trimmed = (times: number, ready: string[]): History =>
    times === 0 ? SIX : trimOldest(trimmed(times - 1, ready), NOW, [], ready)
  expect([trimmed(1, []), trimmed(9, []), trimmed(9, ['shop'])].map(contentsOf)).toEqual(['cdef', 'ef', 'f'])
  expect(trimOldest(SIX, NOW, [...'bcde'], ['shop'])).toBe(SIX)
})

/** Applies the images a, b, c and so on. Each has the given outcome while it is current, or stays ready for that time. */
function withOutcomes(outcomes: readonly (Outcome | number | null)[]): {
  history: History
  seen: ObservedPlanApps
} {
  let [history, seen] = [EMPTY_APP_HISTORY, NOW]
  const uploads: AppArchive[] = []
  for (const [index, outcome] of outcomes.entries()) {
    const image = 'abcdefgh'.charAt(index)
    uploads.push(upload(image))
    seen = plan(index, image, [...uploads])
    history = recordVersions(history, seen)
    if (outcome === null) continue
    const observed =
      typeof outcome === 'number'
        ? { outcome: 'steady' as const, steadyMs: outcome }
        : { outcome, steadyMs: WEEK }
    history = recordOutcome(history, {
      name: 'shop',
      number: index + 1,
      sha256: sha256Hex(image),
      ...observed,
    })
  }
  return { history, seen }
}

describe('the last version of an app that worked', () => {
  it.for(['refused', 'not-ready', null] as const)(
    'stays in the history with its image after six updates with the outcome %s',
    (outcome) => {
      const { history, seen } = withOutcomes(['ready', ...Array<Outcome | null>(6).fill(outcome)])
      expect(contentsOf(history)).toBe('adefg')
      expect(unusedArchives(history, seen, [])).toEqual([upload('b'), upload('c')])
    },
  )

  it('is not trimmed from a full disk while its pods keep running after refused updates', () => {
    const { history, seen } = withOutcomes(['steady', 'refused', 'refused', 'refused'])
    const trim = (before: History): History => trimOldest(before, seen, [], ['shop'])
    expect(contentsOf(trim(trim(trim(history))))).toBe('acd')
  })

  it('keeps its outcome during a later outage, unless it was only briefly ready', () => {
    const afterOutage = (first: Outcome | number) => {
      const outage = { name: 'shop', number: 1, sha256: sha256Hex('a'), outcome: 'not-ready' } as const
      return versionsOf(recordOutcome(withOutcomes([first]).history, outage))[0]?.outcome
    }
    expect([afterOutage('steady'), afterOutage('ready'), afterOutage(MINUTE)]).toEqual([
      'steady',
      'not-ready',
      'not-ready',
    ])
  })

  it('does not lend its outcome to a version that replaced it during the observation', () => {
    const { history } = withOutcomes([null, null])
    expect(
      recordOutcome(history, { name: 'shop', number: 1, sha256: sha256Hex('a'), outcome: 'steady' }),
    ).toEqual(history)
  })
})

describe.for([
  [WEEK, MINUTE / 2],
  [WEEK, 20 * MINUTE],
  [2 * MINUTE, MINUTE / 2],
])('a version that was ready for %i ms, followed by one that was ready for %i ms,', (times) => {
  it('stays in the history after five failed updates', () => {
    expect(contentsOf(withOutcomes([...times, ...Array<Outcome>(5).fill('refused')]).history)).toBe('abefg')
  })

  it('is not trimmed from a full disk', () => {
    const { history, seen } = withOutcomes(times)
    expect(contentsOf(trimOldest(history, seen, [], ['shop']))).toBe('ab')
  })
})

it('on a full disk, the app that was removed last keeps a version until another app is removed', () => {
  const trim = (before: History): History => trimOldest(before, plan(9, null, UPLOADS), [], [])
  const removed = trim(trim(recordVersions(withOutcomes([WEEK, WEEK]).history, plan(6, null, UPLOADS))))
  expect(contentsOf(removed)).toBe('b')
  const later = [plan(7, 'x', UPLOADS, { name: 'till' }), plan(8, null, UPLOADS)].reduce(
    recordVersions,
    removed,
  )
  expect(contentsOf(trim(later))).toBe('')
})

it('trimmed versions are reported for a day by one server’s clock, whatever another server’s clock says', () => {
  const seen = ageTrimReports(ageTrimReports(trimOldest(SIX, NOW, [], []), 'a', 0), 'b', WEEK)
  const isReportedAt = (now: number) => ageTrimReports(seen, 'a', now).apps[0]?.isTrimmed
  expect([isReportedAt(DAY - 1), isReportedAt(DAY)]).toEqual([true, false])
})

it.for<[(Outcome | number | null)[], number | undefined]>([
  [[WEEK, MINUTE / 2, 'refused'], 2],
  [[WEEK, MINUTE / 2, 'not-ready'], 2],
  [[WEEK, 20 * MINUTE, 'refused'], 2],
  [['steady', 'steady', 'steady'], 2],
  [['steady', 'refused', 'refused'], 1],
  [['steady', 'not-ready', 'steady'], 1],
  [['applied', null, 'not-ready'], 1],
  [[null, null, 'steady'], 2],
  [['not-ready', 'refused', 'not-ready'], 1],
  [['refused', 'refused'], undefined],
])('with the outcomes %j, a rollback chooses version %s', ([outcomes, expected]) => {
  const versions = versionsOf(withOutcomes(outcomes).history)
  expect(rollbackTarget(versions, versions.at(-1), undefined)?.number).toBe(expected)
})

it.for<[string, object, Outcome | null]>([
  ['has just become ready', {}, 'ready'],
  ['has been ready for a minute', { steadyMs: 60_000 }, 'steady'],
  ['is ready between two crashes', { restarts: 3 }, null],
  ['has a pod that is not ready', { blockers: ['down'] }, 'not-ready'],
  ['has only custom resources', { isUnknown: true }, 'applied'],
  ['has a release that cannot be read', { isUnknown: true, isUnreadable: true }, null],
])('the outcome of an applied app that %s', ([, more, expected]) => {
  const readiness = { blockers: [], restarts: 0, isUnknown: false, steadyMs: 1_000, ...more }
  expect(computeOutcome({ state: 'applied' }, readiness)).toBe(expected)
})

describe('the stored app history', () => {
  const PATH = '/api/v1/namespaces/kube-system/configmaps/muster-app-history'
  const history = recordRollback(withOutcomes(['steady', 'refused']).history, 'shop', {
    from: 2,
    to: 1,
    sha256: '',
  })
  const manifest = async () => Buffer.from('a')
  /** Stores the history, and then rewrites its key `history` like a server with 0.5.0. */
  async function rewritten(rewrite: (text: string) => string) {
    const api = fakeKubeSystem()
    await changeHistory(api, () => history, manifest)
    const { metadata, data } = JSON.parse(await api.request('GET', PATH))
    await api.request('PATCH', PATH, { metadata, data: { ...data, history: rewrite(data.history) } })
    return api
  }

  it('keeps outcomes and an open rollback if a server with 0.5.0 drops the fields that it does not know', async () => {
    const known = (key: string, value: unknown) => (['outcome', 'rollback'].includes(key) ? undefined : value)
    expect(await readHistory(await rewritten((text) => JSON.stringify(JSON.parse(text), known)))).toEqual(
      history,
    )
  })

  it('deletes the Secrets of a version only after the history has stopped listing it', async () => {
    const api = fakeKubeSystem()
    await changeHistory(api, () => history, manifest)
    const before = [...api.objects.keys()]
    const request: typeof api.request = (method, path, body) =>
      method === 'PATCH' ? Promise.reject(new Error('connection reset')) : api.request(method, path, body)

    await expect(changeHistory({ request }, () => EMPTY_APP_HISTORY, manifest)).rejects.toThrow(
      'connection reset',
    )
    expect([...api.objects.keys()]).toEqual(before)
    await changeHistory(api, () => EMPTY_APP_HISTORY, manifest)
    expect([...api.objects.keys()]).toEqual([PATH])
  })

  it('is neither taken for an empty history nor overwritten if it is damaged', async () => {
    const api = await rewritten((text) => text.slice(0, 50))
    await expect(changeHistory(api, () => SIX, manifest)).rejects.toThrow('is damaged')
  })
})

it('an app’s version history splits a large manifest across Secrets, and returns the manifest only while all of those Secrets exist', async () => {
  const [api, text] = [fakeKubeSystem(), randomBytes(1_500_000).toString('base64')]
  const history = await changeHistory(
    api,
    () => recorded(plan(1, text, [], { content: '' })),
    async () => Buffer.from(text),
  )
  const read = () => readVersionManifest(api, 'shop', versionsOf(history)[0] ?? expect.fail())
  expect((await read()) === text).toBe(true)
  api.objects.delete([...api.objects.keys()][1] ?? '')
  expect(await read()).toBeNull()
})

it.for([1, 2, 3, 4, 5, 6, 7, 8])(
  'an app’s version history stays in order and loses no manifest or container image while servers lag and crash (random seed %i)',
  async (seed) => {
    let draws = 0
    const below = (limit: number): number =>
      Number.parseInt(sha256Hex(`${seed} ${draws++}`).slice(0, 8), 16) % limit
    const crash = new Error('crash')
    let isFaulty = true
    const api = fakeKubeSystem(async () => {
      for (let turns = below(3); turns > 0; turns--) await setImmediate()
      if (isFaulty && below(12) === 0) throw crash
    })
    const plans: ObservedPlanApps[] = []
    let archives: AppArchive[] = []
    const serve = async (seen: ObservedPlanApps): Promise<void> => {
      const history = await changeHistory(
        api,
        (old) => recordVersions(old, seen),
        async () => Buffer.from(`${seen.index}`),
      )
      const unused = unusedArchives(history, seen, [])
      archives = archives.filter((each) => !unused.includes(each))
    }
    for (let index = 0; index < 20; index++) {
      archives = [...archives, upload(`${index}`)]
      plans.unshift(plan(index, below(6) === 0 ? null : `${index}`, archives))
      isFaulty = true
      await Promise.all(
        [0, below(2), below(8)]
          .flatMap((lag) => plans[lag] ?? [])
          .map((seen) => serve(seen).catch((error: unknown) => expect(error).toBe(crash))),
      )
      isFaulty = false
      let previous = -1
      for (const version of versionsOf(await readHistory(api))) {
        expect(Number(version.content)).toBeGreaterThan(previous)
        expect(await readVersionManifest(api, 'shop', version)).toBe(version.content)
        expect(archives).toContainEqual(upload(version.content))
        previous = Number(version.content)
      }
    }
    expect(versionsOf(await readHistory(api))).toHaveLength(5)
    expect(archives.length).toBeLessThan(10)
  },
)
