import { expect, it } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { WORKLOAD_ROUTES } from '../../../src/features/apps/api.ts'
import type { AppReport } from '../../../src/features/apps/app-report.ts'
import { noKubernetesApiError } from '../../../src/features/apps/apps.ts'
import { EMPTY_MANIFEST_SHA256 } from '../../../src/features/apps/manifest-content.ts'
import { terminatingNamespaces } from '../../../src/features/apps/namespaces.ts'
import { bindRoutes } from '../../../src/host/api/routing.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { type CommandResult, run } from '../../cli/run.ts'
import { apiOf } from '../../host/observe/health/kubernetes.ts'

const lab = useDaemon()

const NOTES: AppReport = {
  name: 'notes',
  sha256: 'a'.repeat(64),
  state: 'applied',
  reason: null,
  objects: [{ group: '', kind: 'Namespace', namespace: null, name: 'notes' }],
}

const terminating = (name: string, type: string, message: string): object => ({
  metadata: { name, deletionTimestamp: '2026-01-01T00:00:00Z' },
  status: {
    conditions: [
      { type, status: 'True', message },
      {
        type: 'NamespaceDeletionContentFailure',
        status: 'False',
        message: 'All content successfully deleted',
      },
    ],
  },
})
const WITH_PODS = terminating('notes', 'NamespaceContentRemaining', 'pods. has 1 resource instances')

/**
 * Removes the app. The command's timeout passes after the last answer.
 * @param answers the namespaces in Kubernetes at each request, or null if no server can list them
 */
async function removeNotes(answers: (object[] | null)[], ...flags: string[]): Promise<CommandResult> {
  const { daemon } = lab()
  const timeout = new AbortController()
  daemon.planSettings = {
    index: 4,
    settings: { ...CLUSTER, distribution: 'k3s', k3s: defaultKubernetesSettings() },
  }
  daemon.appsNow = [NOTES]
  daemon.onOrder = () => {
    daemon.appsNow = [{ ...NOTES, sha256: EMPTY_MANIFEST_SHA256, objects: [] }]
  }

  async function answer({ names }: { readonly names: string }) {
    const namespaces = answers.shift()
    if (namespaces === undefined) timeout.abort()
    if (!namespaces) throw noKubernetesApiError()
    return { namespaces: await terminatingNamespaces(apiOf({ namespaces }), names.split(',')) }
  }
  const routes = [
    ...daemon.featureRoutes(),
    ...bindRoutes({ answer: WORKLOAD_ROUTES.terminatingNamespaces }, { answer }),
  ]
  daemon.featureRoutes = () => routes
  await lab().start()
  return await run(['app', 'remove', 'notes', '--yes', '--socket', lab().socket, ...flags], {
    timeout: timeout.signal,
  })
}

it('`app remove` waits until the app’s namespace is gone, and ignores other terminating namespaces', async () => {
  const answers = [[WITH_PODS], [terminating('other', 'NamespaceContentRemaining', '')]]
  const { code, stdout, stderr } = await removeNotes(answers)
  expect([code, stdout, answers]).toEqual([0, 'notes is removed\n', []])
  expect(stderr).not.toContain('warning')
})

it('`app remove` quotes the condition at once if an unavailable API keeps the namespace', async () => {
  const condition = 'Discovery failed for some groups, 1 failing: metrics.k8s.io/v1beta1'
  const { code, stdout, stderr } = await removeNotes([
    [terminating('notes', 'NamespaceDeletionDiscoveryFailure', condition)],
    [],
  ])
  expect([code, stdout]).toEqual([1, 'notes is removed, except for the namespace notes\n'])
  expect(stderr).toContain(`NamespaceDeletionDiscoveryFailure: ${condition}`)
  expect(stderr).toContain('`kubectl get apiservices`')
  expect(stderr).not.toContain('successfully deleted')
})

it('`app remove --json` lists a namespace that still has objects after the timeout', async () => {
  const { stdout, stderr } = await removeNotes([[WITH_PODS]], '--json')
  expect(JSON.parse(stdout)).toMatchObject({ ok: false, remainingNamespaces: ['notes'] })
  expect(stderr).toMatch(/pods. has 1 resource instances.*kubectl describe namespace notes/s)
})

it('`app remove` says that it cannot tell whether the namespace is gone if no server answers', async () => {
  const { stdout, stderr } = await removeNotes([], '--json')
  expect(JSON.parse(stdout)).toMatchObject({ ok: false, remainingNamespaces: null })
  expect(stderr).toContain('cannot tell whether Kubernetes has finished deleting notes')
})
