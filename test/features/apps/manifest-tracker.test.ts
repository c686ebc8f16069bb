import { createHash } from 'node:crypto'
import { statSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { manifestObjects } from '../../../src/config.ts'
import type { KubernetesKind } from '../../../src/core/base/settings.ts'
import { parseManifestContent } from '../../../src/features/apps/manifest-content.ts'
import { ManifestTracker } from '../../../src/features/apps/manifest-tracker.ts'
import { redactApplyError } from '../../../src/features/apps/refusals.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api.ts'
import { editedTrailer } from '../../../src/host/distribution/manifests/chart-policy.ts'
import { putFile, testDirectory } from '../../directories.ts'

const WRITTEN = new Date('2026-01-02T03:00:00.500Z')
const MAP = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: hours, namespace: shop}\n'
const ADDON = 'GET /apis/k3s.cattle.io/v1/namespaces/kube-system/addons/shop'
const EVENTS = 'GET /api/v1/namespaces/kube-system/events'
const CREATE = 'POST /api/v1/namespaces/shop/configmaps'

/**
 * Creates a server with this manifest installed. `given` maps Kubernetes API requests to responses. A string response
 * is an error message, and an unlisted request gets a 404.
 */
function serverWith(kind: KubernetesKind, text: string | Buffer, given: Record<string, object | string>) {
  const directory = testDirectory()
  const path = putFile(join(directory, 'shop.yaml'), text)
  utimesSync(path, WRITTEN, WRITTEN)
  const answers: Record<string, object | string> = {
    'GET /api/v1': { resources: [{ name: 'configmaps', kind: 'ConfigMap', namespaced: true }] },
    ...given,
  }
  const request = async (method: string, asked: string): Promise<string> => {
    const answer = answers[`${method} ${asked.split('?')[0]}`]
    if (typeof answer === 'object') return JSON.stringify(answer)
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', answer ?? 'not found', answer ? 422 : 404)
  }
  let now = 0
  const readBack = new ManifestTracker({
    ...{
      readObjects: manifestObjects,
      find: async () => path,
      clock: { ...SYSTEM_CLOCK, monotonic: () => now, now: () => WRITTEN.getTime() + now + 1_000 },
    },
    supplyChart: () => null,
    locationOf: () => ({ path, owner: 'shop' }),
  })
  readBack.track([{ name: 'shop', sha256: createHash('sha256').update(text).digest('hex') }])
  return {
    path,
    answers,
    applyAgain: () => readBack.applyAgain(readBack.states()[0] ?? expect.fail()),
    strays: () => readBack.straysOf('shop', kind, { request }),
    isTouched: () => statSync(path).mtimeMs > WRITTEN.getTime() + 1,
    async at(seconds: number) {
      now = seconds * 1_000
      await readBack.check({ kind, api: { request }, node: 'rack-1', isLeader: false })
      return readBack.states().map(({ state, reason }) => [state, reason])[0]
    },
  }
}

describe('when muster checks whether k3s has applied an app’s manifest,', () => {
  const event = (reason: string, time: string, host = 'rack-1') => ({
    ...{ reason, source: { host }, lastTimestamp: `2026-01-02T${time}Z` },
    message: 'Applying manifest at "/shop.yaml" failed: no',
  })
  const tried = (begun: string, failed: string, host?: string) => ({
    [EVENTS]: { items: [event('ApplyingManifest', begun, host), event('ApplyManifestFailed', failed, host)] },
  })

  it('muster reports the app as refused if k3s emits ApplyManifestFailed for the current manifest file', async () => {
    expect(await serverWith('k3s', MAP, tried('03:00:01', '03:00:01')).at(0)).toEqual(['refused', 'no'])
  })

  it('a file to which muster has added a failure policy is applied once k3s has that file’s checksum', async () => {
    const checksum = (text: string): string => createHash('sha256').update(text).digest('hex')
    const addonOf = (text: string) => ({ metadata: {}, spec: { checksum: checksum(text) } })
    const server = serverWith('k3s', MAP, { [ADDON]: addonOf(MAP), [EVENTS]: { items: [] } })
    const edited = MAP + editedTrailer(checksum(MAP))
    putFile(server.path, edited)
    expect(await server.at(0)).toEqual(['pending', null])

    server.answers[ADDON] = addonOf(edited)
    expect(await server.at(1)).toEqual(['applied', null])
  })

  it('an earlier failure is cleared, and the app is pending, once muster reapplies the manifest', async () => {
    const server = serverWith('k3s', MAP, tried('03:00:01', '03:00:01'))
    await server.at(0)
    server.applyAgain()
    expect(await server.at(3_600)).toEqual(['pending', null])
  })

  it.for([
    ['that predates the manifest', tried('02:59:50', '02:59:51')],
    ['from an earlier attempt', tried('02:59:59', '03:00:04')],
    ['from another server', tried('03:00:01', '03:00:01', 'rack-2')],
  ] as const)('a failure event %s is ignored, and the app stays pending', async ([, events]) => {
    expect(await serverWith('k3s', MAP, events).at(0)).toEqual(['pending', null])
  })

  const NO_KIND = 'for  kube-system/shop: the server could not find the requested resource'
  it.for([
    [
      'stays pending while k3s recreates a Job',
      'DesiredSet - Replace Wait batch/v1, Kind=Job shop/migrate for  kube-system/shop',
      'pending',
      /^Job shop\/migrate cannot be changed in place.* anew$/,
    ],
    [
      'is reported as pending, not refused, if k3s fails on an unknown resource kind that is not in the manifest',
      `failed to list shop.example/v1, Kind=Scale ${NO_KIND}`,
      'pending',
      /^the kind Scale of/,
    ],
    [
      'is reported as refused if the manifest uses an unknown resource kind',
      `failed to list shop.example/v1, Kind=Till ${NO_KIND}`,
      'refused',
      /^the kind Till of/,
    ],
  ] as const)('the app %s', async ([, message, state, reason]) => {
    const items = [
      event('ApplyingManifest', '03:00:01'),
      { ...event('ApplyManifestFailed', '03:00:01'), message },
    ]
    const till = 'apiVersion: shop.example/v1\nkind: Till\nmetadata: {name: one}\n'
    expect(await serverWith('k3s', till, { [EVENTS]: { items } }).at(0)).toEqual([
      state,
      expect.stringMatching(reason),
    ])
  })

  it('muster reports the error from a server-side dry run if k3s emits no failure event', async () => {
    const server = serverWith('k3s', MAP, { [CREATE]: 'namespaces "shop" not found' })
    expect(await server.at(0)).toEqual(['pending', null])
    expect(await server.at(41)).toEqual(['refused', 'ConfigMap shop/hours: namespaces "shop" not found'])
  })

  it('a non-leader server does not trigger a reapply if k3s has already applied a different version of the manifest', async () => {
    const addon = { metadata: { resourceVersion: '7' }, spec: { checksum: 'of a newer text' } }
    const server = serverWith('k3s', MAP, { [ADDON]: addon, [CREATE]: {} })
    await server.at(0)
    expect([await server.at(100), server.isTouched()]).toEqual([['pending', null], false])
  })
})

describe('when muster checks whether k0s has applied an app’s manifest,', () => {
  it('muster reports an unavailable admission webhook, and makes k0s retry once the webhook responds', async () => {
    const server = serverWith('k0s', MAP, { [CREATE]: 'failed calling webhook "a"' })
    await server.at(0)
    expect(await server.at(100)).toEqual(['pending', 'ConfigMap shop/hours: failed calling webhook "a"'])
    expect([(await server.at(601))?.[0], server.isTouched()]).toEqual(['refused', false])
    server.answers[CREATE] = {}
    await server.at(700)
    expect(server.isTouched()).toBe(true)
  })

  it('the app counts as applied if the manifest has the octal number 0644 and the live object has the decimal equivalent 420', async () => {
    const metadata = { name: 'hours', namespace: 'shop' }
    const last = JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata, mode: 420, true: 1_000 })
    const annotations = { 'k0s.k0sproject.io/last-applied-configuration': last }
    const stored = {
      'GET /api/v1/namespaces/shop/configmaps/hours': { metadata: { ...metadata, annotations } },
    }
    expect(await serverWith('k0s', `${MAP}mode: 0644\non: 1_000\n`, stored).at(0)).toEqual(['applied', null])
    expect(await serverWith('k0s', `${MAP}mode: 0600\non: 1_000\n`, stored).at(0)).toEqual(['pending', null])
  })

  it.for([
    [8, 10],
    [1, 18],
    [8, '"8"'],
  ])('the app is pending while k0s has applied %s replicas instead of %s', async ([replicas, wanted]) => {
    const metadata = { name: 'hours', namespace: 'shop' }
    const last = JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata, replicas })
    const annotations = { 'k0s.k0sproject.io/last-applied-configuration': last }
    const stored = {
      'GET /api/v1/namespaces/shop/configmaps/hours': { metadata: { ...metadata, annotations } },
    }
    expect(await serverWith('k0s', `${MAP}replicas: ${wanted}\n`, stored).at(0)).toEqual(['pending', null])
  })

  it('muster reports the app as refused if a ConfigMap in the manifest has no namespace', async () => {
    const server = serverWith('k0s', MAP.replace(', namespace: shop', ''), {})
    await server.at(0)
    expect(await server.at(9)).toEqual(['refused', expect.stringMatching(/^ConfigMap hours: .*no namespace/)])
  })

  it('muster reports a UTF-16 manifest as refused, and names the encoding as the reason', async () => {
    const server = serverWith('k0s', Buffer.from(`\uFEFF${MAP}`, 'utf16le'), {})
    expect(await server.at(0)).toEqual(['refused', expect.stringContaining('it is in UTF-16')])
  })
})

describe('muster redacts Secret values', () => {
  const SECRET =
    'apiVersion: v1\nkind: Secret\nmetadata: {name: a}\ndata: {a: c2VzYW1l}\nstringData: {b: "open\\nsimsim"}\n'
  it.for([
    ['a value in plain text and in base64', SECRET, 'denied: sesame is too short, and so is c2VzYW1l'],
    ['a multi-line value', SECRET, 'Invalid value: "open\\nsimsim": no'],
    [
      'a JSON patch with the Secret’s previous value',
      SECRET,
      'patch: Invalid value: "{\\"data\\":{\\"old\\":\\"simsim of last year\\"}}": no',
    ],
    ['a truncated value', SECRET, 'an answer that is cut: "sesa'],
    [
      'a whole object that has no `kind`',
      'stringData: {a: sesame}',
      `Object 'Kind' is missing in '{"stringData":{"a":"sesame"}}'`,
    ],
    [
      'a value that YAML mistook for an alias because of a leading *',
      'kind: Secret\nstringData: {a: *sesame}',
      "yaml: unknown anchor 'sesame' referenced",
    ],
  ])('from an error message that quotes %s', async ([, text = '', reason = '']) => {
    const shown = redactApplyError(reason, await parseManifestContent(Buffer.from(text), manifestObjects))
    expect(shown).not.toMatch(/sesa|c2Vz|simsim/)
    expect(shown).toContain(reason.slice(0, 6))
  })
})

it('a Kubernetes error about an app’s invalid Secret is shortened to the Secret’s name and the cause, such as "illegal base64"', () => {
  const errorText =
    'Secret shop/db-password: Secret in version "v1" cannot be handled as a Secret: illegal base64'
  expect(redactApplyError(errorText, { objects: [], parseError: null })).toBe(
    'Secret shop/db-password, illegal base64',
  )
})

it.for([
  [
    'still owned by the app if the k3s `owner-name` annotation matches the app’s name',
    'k3s',
    { annotations: { 'objectset.rio.cattle.io/owner-name': 'shop' } },
    [],
  ],
  [
    'taken over if the ConfigMap’s k3s `owner-name` annotation names another app',
    'k3s',
    { annotations: { 'objectset.rio.cattle.io/owner-name': 'till' } },
    ['taken'],
  ],
  [
    'taken over if the ConfigMap’s `k0s.k0sproject.io/stack` label names another app',
    'k0s',
    { labels: { 'k0s.k0sproject.io/stack': 'till' } },
    ['taken'],
  ],
  ['deleted if deletionTimestamp is set', 'k3s', { deletionTimestamp: '2026-01-02T03:00:00Z' }, ['deleted']],
] as const)('muster reports an app’s ConfigMap as %s', async ([, kind, marks, outcomes]) => {
  const stored = {
    'GET /api/v1/namespaces/shop/configmaps/hours': { metadata: { name: 'hours', ...marks } },
  }
  expect((await serverWith(kind, MAP, stored).strays()).map(({ fate }) => fate)).toEqual(outcomes)
})
