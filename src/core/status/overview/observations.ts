/** Lists what the health reports show to be amiss with apps and resources. */
import { standbyRisks } from '../apps/standbys.ts'
import { type AppHealth, type ClusterHealth, describeOverloads, isAppDown, isAppUp } from '../health.ts'
import { hasKubernetes, nodeName, type StatusDocument } from '../status.ts'
import { byTone, type Line, line, type Tone } from './tone.ts'

const LISTED_APPS_MAX = 20

export function listObservations(status: StatusDocument, health: ClusterHealth | null): Line[] {
  const observations: Line[] = []
  const add = (label: string, tone: Tone, texts: readonly string[] = []): void => {
    observations.push(...texts.map((text) => line(label, text, tone)))
  }

  // Report unknown app health explicitly, because a missing line would suggest that all is well.
  if (hasKubernetes(status) && status.self.role !== 'pending' && health?.apps == null) {
    add('apps up', 'warn', ['unknown: Kubernetes has not responded yet'])
  }
  if (health === null) return observations

  const { apps, remarks, machines } = health
  const appLines = (apps ?? [])
    .filter((app) => !isAppUp(app))
    .map(describeApp)
    .sort(byTone)
  observations.push(...appLines.slice(0, LISTED_APPS_MAX))
  if (appLines.length > LISTED_APPS_MAX)
    add('not up', 'plain', [`and ${appLines.length - LISTED_APPS_MAX} more`])

  add('no answer', 'warn', remarks?.unanswered)
  add('pressure', 'warn', remarks?.pressures)
  add('out of memory', 'warn', remarks?.oomKills)
  for (const { id, heavyPods: { cpu, memory, logs } = {} } of machines) {
    const addPod = (text: string): void => add('heavy pod', 'plain', [`${nodeName(status, id)}: ${text}`])
    if (cpu) addPod(`${cpu.pod} uses ${cpu.amount.toFixed(1)} CPU cores`)
    if (memory) addPod(`${memory.pod} uses ${Math.round(memory.amount / 2 ** 20)} MiB of memory`)
    if (logs) addPod(`${logs.pod} writes ${Math.round(logs.amount / 2 ** 20)} MiB of logs per second`)
  }
  add('at risk', 'plain', standbyRisks(remarks?.standbys ?? []))
  add('at risk', 'plain', remarks?.risks)
  for (const machine of machines) {
    add(
      'overloaded',
      'warn',
      describeOverloads(machine).map((text) => `${nodeName(status, machine.id)}: ${text}`),
    )
  }
  return observations
}

function describeApp(app: AppHealth): Line {
  const { namespace, name, ready, wanted, why: reason, isStarting, isCrashing } = app
  const text = `${namespace}/${name}, ${ready} of ${wanted}${reason === null ? '' : `: ${reason}`}`
  return line('not up', text, (isAppDown(app) || isCrashing) && !isStarting ? 'bad' : 'warn')
}
