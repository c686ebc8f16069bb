/** Tests when the leader deletes uploaded images and old versions of an app. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { FakeKubernetes } from '../../../sim/volumes/kubernetes.ts'
import { chartManifest } from '../../../src/config/manifest/chart-manifest.ts'
import { type AppArchive, ARCHIVES_CHARACTERS_MAX } from '../../../src/core/kubernetes/app-archives.ts'
import { HistoryRecorder } from '../../../src/features/apps/history/recorder.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'
import { readyStatus } from '../../host/api/fixtures.ts'
import { serveKubernetes } from '../served-kubernetes.ts'

const imageOf = (version: number): string => `docker.io/library/shop:${version}`

/**
 * Applies versions of the app "shop", each with its own uploaded image, and then makes the server the leader.
 * `otherImages` pads the list of each upload's images. `lastManifest` replaces the last version's manifest, and null
 * means that this server lacks its file.
 */
async function leaderAfter(
  versions: number,
  {
    isDiskLow = false,
    runningVersion = versions,
    otherImages = [] as string[],
    lastManifest = undefined as string | null | undefined,
  },
) {
  const directory = testDirectory()
  const kubernetes = new FakeKubernetes()
  const kubeconfig = await serveKubernetes(kubernetes)
  const containers = [{ name: 'web', image: imageOf(runningVersion) }]
  kubernetes.put('pods', { metadata: { name: 'web', namespace: 'shop' }, spec: { containers } })
  const status = readyStatus()
  const self = status.self.id
  const state = { index: 0, sha256: '', archives: [] as AppArchive[], isLeader: false, now: 0 }

  const context = {
    self,
    kubeconfig: async () => kubeconfig,
    distribution: () => ({ kind: 'k3s' }),
    status: () => ({ ...status, cluster: { ...status.cluster, leader: state.isLeader ? self : null } }),
    members: () => [{ id: self, name: 'rack-1', alive: true }],
    ask: async (_: string, { about }: { about: string }) =>
      about === 'app-images' ? [{ architecture: 'amd64', ready: [], faults: {}, isDiskLow }] : [],
    clock: { now: Date.now, monotonic: () => state.now },
    log: () => undefined,
    content: {
      find: async (sha256: string) => (existsSync(join(directory, sha256)) ? join(directory, sha256) : null),
    },
    driver: {
      plan: () => ({
        era: 'era',
        members: [{ id: self, role: 'server' }],
        datastore: { epoch: 1, remains: null },
        settings: { k3s: state.index === 0 ? null : { manifests: [{ name: 'shop', sha256: state.sha256 }] } },
        history: [{ index: state.index, cause: 'manifest', app: 'shop' }],
        archives: state.archives,
      }),
      async command({ drop }: { drop: string[] }) {
        state.archives = state.archives.filter(({ sha256 }) => !drop.includes(sha256))
      },
    },
  }
  const recorder = new HistoryRecorder(context as never, {
    states: async () => [],
    readiness: async () => [],
  })
  onTestFinished(() => recorder.stop())

  for (let index = 1; index <= versions; index++) {
    const image = imageOf(index)
    const pod = `apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{image: "${image}"}]}\n`
    const replacement = index === versions ? lastManifest : undefined
    const manifest = replacement ?? pod
    if (replacement !== null) putFile(join(directory, sha256Hex(manifest)), manifest)
    const upload = {
      app: 'shop',
      sha256: sha256Hex(image),
      size: 1,
      images: [image, ...otherImages],
      architectures: ['amd64'],
    }
    Object.assign(state, { index, sha256: sha256Hex(manifest), archives: [...state.archives, upload] })
    await recorder.record()
  }
  Object.assign(state, { isLeader: true, now: 2 * 60_000 })
  return { recorder, uploads: () => state.archives.map(({ images }) => images[0] ?? '') }
}

it('the leader deletes the image of a version that has left the history, but not an older image that a pod runs', async () => {
  const { recorder, uploads } = await leaderAfter(7, { runningVersion: 1 })
  await eventually(() => expect(uploads()).toEqual([1, 3, 4, 5, 6, 7].map(imageOf)))
  expect(await recorder.neededArchiveChecksums()).toEqual(new Set(uploads().map((image) => sha256Hex(image))))
  expect(recorder.problems()).toEqual([])
})

it('if a disk is nearly full, the leader deletes an app’s oldest version with its image, and warns', async () => {
  const { recorder, uploads } = await leaderAfter(4, { isDiskLow: true })
  await eventually(() => expect(uploads()).toEqual([2, 3, 4].map(imageOf)))
  expect(recorder.problems()).toMatchObject([{ code: 'app.history-trimmed' }])
})

it('if the list of uploaded images is nearly full, the leader deletes an app’s oldest version with its image', async () => {
  // Four uploads fill 80% of the list.
  const length = Math.round(ARCHIVES_CHARACTERS_MAX / 5 / 300)
  const otherImages = Array.from({ length }, (_, index) => `other:${index}`.padEnd(300, 'x'))
  const { recorder, uploads } = await leaderAfter(4, { otherImages })
  await eventually(() => expect(uploads()).toEqual([2, 3, 4].map(imageOf)))
  expect(recorder.problems()).toMatchObject([{ code: 'app.history-trimmed' }])
})

it.for([
  ['this server does not have the app’s manifest', null],
  [
    'Helm has not deployed the app’s chart',
    chartManifest('shop', 'shop', { source: { chart: 'shop', version: '1.0.0' }, values: [] }),
  ],
] as const)('all uploads of an app count as needed while %s', async ([, lastManifest]) => {
  const { recorder } = await leaderAfter(7, { runningVersion: 6, lastManifest })
  expect(await recorder.neededArchiveChecksums()).toEqual(
    new Set([1, 2, 3, 4, 5, 6, 7].map((version) => sha256Hex(imageOf(version)))),
  )
})
