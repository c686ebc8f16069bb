/** Checks whether a restored cluster works. Whatever cannot be checked counts as not working yet. */
import { errorText } from '../../core/base/error-text.ts'
import { joinNames } from '../../core/base/join-names.ts'
import { isAppUp } from '../../core/status/health.ts'
import { hasKubernetes } from '../../core/status/status.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { withLocalApi } from '../../host/distribution/control-plane.ts'
import { itemFrom, itemsFromAnyServer } from '../../host/net/rpc/collect.ts'
import { APPS_CALL } from '../../host/observe/health/health-poller.ts'
import { CHECK_NOW_CALL } from '../../host/serving/serving.ts'
import { type LastRestore, lastRestore } from '../backups/core/last-restore.ts'
import type { UnrestoredItem } from './core/merge-settings.ts'
import type { RecoveryBackups } from './prepare.ts'

export async function recoveryProgress(
  context: FeatureContext,
  backups: RecoveryBackups,
  runId: string,
): Promise<{ state: LastRestore['state']; waiting: UnrestoredItem[] }> {
  const plan = context.driver.plan()
  const state = (plan && lastRestore(plan))?.state ?? 'done'
  if (state === 'cancelled') return { state, waiting: [] }

  const status = context.status()
  const { restore, problems, cluster } = status
  const waiting = problems
    .filter(({ severity, code }) => severity === 'error' || code.startsWith('backup.not-copied'))
    .map(({ code, message, hint }) => ({ what: `the problem ${code}`, why: `${message}; ${hint}` }))

  if (restore !== undefined || state === 'running') {
    const names = restore?.waitsFor ?? [status.self.name]
    return {
      state: 'running',
      waiting: [
        ...waiting,
        ...names.map((name) => ({ what: `the datastore on ${name}`, why: 'it is being restored' })),
      ],
    }
  }

  if (backups.isDueAfterRestore()) {
    waiting.push({ what: 'a backup of the restored cluster', why: 'it has not been saved yet' })
  }
  if (cluster.address?.holder === null) {
    waiting.push({ what: `the shared address ${cluster.address.address}`, why: 'no server holds it' })
  }

  const machineChecks = context
    .members()
    .map(async ({ id, name, alive, stage }): Promise<UnrestoredItem[]> => {
      const what = `the machine ${name}`
      if (!alive || stage !== 'ready') return [{ what, why: alive ? 'it is not ready' : 'it is unreachable' }]
      if (!hasKubernetes(status)) return []
      const { failure } = (await itemFrom(context.ask, id, CHECK_NOW_CALL, { run: runId })) ?? {
        failure: 'it did not report the result of its serving checks',
      }
      return failure === null ? [] : [{ what, why: failure }]
    })

  const checkResults = await Promise.all([
    hasKubernetes(status) ? awaitedApps(context) : [],
    ...machineChecks,
  ])
  return { state, waiting: [...waiting, ...checkResults.flat()] }
}

async function awaitedApps(context: FeatureContext): Promise<UnrestoredItem[]> {
  try {
    // Do not trust pod readiness while the restored datastore still lists a destroyed machine's Node as Ready, because
    // the pods on that Node also still appear ready.
    const lostNodes = (await withLocalApi(context, (api) => api.nodes())).flatMap(({ name, ready }) =>
      ready && !context.members().some((member) => member.name === name) ? name : [],
    )
    if (lostNodes.length > 0) throw new Error(`Kubernetes still lists ${joinNames(lostNodes)} as ready`)

    const apps = await itemsFromAnyServer(context, APPS_CALL, { brief: false })
    if (apps === null) throw new Error('no server has reported their state')
    return apps
      .filter((app) => !isAppUp(app))
      .map(({ namespace, name, why: reason }) => ({
        what: `the app ${namespace}/${name}`,
        why: reason ?? 'it is not ready',
      }))
  } catch (error) {
    return [{ what: 'the apps', why: errorText(error) }]
  }
}
