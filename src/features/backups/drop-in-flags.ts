/**
 * Corrects the fixed k3s flags of a backup from 0.9.0 or earlier, which recorded the default of a flag that a drop-in
 * had set. The servers' Nodes in the snapshot list the real values (import/node-args.ts).
 */
import { BOOTSTRAP_FLAGS, type BootstrapFlag } from '../../core/kubernetes/bootstrap-flags.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { runProgram } from '../../host/base/run-program.ts'
import { extractFixedFlags, type SavedSettings } from './saved-settings.ts'

const SEARCH_TIMEOUT_MS = 5 * 60_000

/** Replaces a recorded default with this cluster's value, if the snapshot shows that its servers had that value. */
export async function withFlagsOfDropIns(
  saved: SavedSettings,
  { server }: KubernetesSettings,
  snapshotPath: string,
): Promise<SavedSettings> {
  const [defaults, current] = [extractFixedFlags([]), extractFixedFlags(server.args)]
  const fixed = { ...saved.fixed }

  for (const flag of BOOTSTRAP_FLAGS) {
    const value = current[flag]
    if (value === undefined || value === defaults[flag] || fixed[flag] !== defaults[flag]) continue

    if ((await findRecordedValues(flag, snapshotPath)).includes(value)) fixed[flag] = value
  }
  return { ...saved, fixed }
}

/** k3s records a list by repeating the flag. Its values are joined with commas here, as in `bootstrapValue`. */
async function findRecordedValues(flag: BootstrapFlag, snapshotPath: string): Promise<string[]> {
  const search = ['-aoE', `(,"--${flag}","[^"]*")+`, snapshotPath]
  const { stdout } = await runProgram('grep', search, { timeoutMs: SEARCH_TIMEOUT_MS })
  return stdout.split('\n').map((match) => match.replaceAll(`"--${flag}",`, '').replaceAll('"', '').slice(1))
}
