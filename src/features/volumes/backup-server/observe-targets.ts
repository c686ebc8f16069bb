/** Gathers the facts from which core/targets.ts judges a machine, from Kubernetes and from the machines. */

import type { MachinePaths } from '../core/path-state.ts'
import type { LocalVolume } from '../core/record.ts'
import { pathsToInspect, type TargetFacts } from '../core/targets.ts'
import { toErrorReason } from '../errors.ts'
import { type BackupServer, requireAliveMachine } from './backup-server.ts'
import { withDeadline } from './deadlines.ts'

/** Adds the answers of the named machines about these volumes, except for the machines that have been asked already. */
export async function withMachinePaths<Facts extends TargetFacts>(
  server: BackupServer,
  facts: Facts,
  volumes: readonly LocalVolume[],
  machines: readonly string[],
  timeoutMs: number,
): Promise<Facts> {
  const ask = (name: string): Promise<MachinePaths> =>
    withDeadline(server, timeoutMs, new AbortController().signal, async (signal) => {
      // Kubernetes accepts a relative hostPath, but a machine would refuse the whole request for it.
      const paths = pathsToInspect(volumes, name, facts).filter((path) => path.startsWith('/'))
      const states = await server.call(requireAliveMachine(server, name), 'paths', { paths }, signal)
      return new Map(states.map((state) => [state.path, state]))
    }).catch((error: unknown) => ({ error: toErrorReason(error) }))

  const names = [...new Set(machines)].filter((name) => !facts.paths.has(name))
  const answers = await Promise.all(names.map(async (name) => [name, await ask(name)] as const))
  return { ...facts, paths: new Map([...facts.paths, ...answers]) }
}
