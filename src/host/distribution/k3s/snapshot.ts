/** Takes an etcd snapshot with `k3s etcd-snapshot` before a rollout, under the name that the plan specifies. */
import { mkdir, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { runProgram } from '../../base/run-program.ts'
import type { KubernetesPaths } from '../kubernetes/paths.ts'
import { snapshotFailed, snapshotMissing } from '../kubernetes/problems/restore-problems.ts'
import { readSnapshot, writeSnapshot } from '../kubernetes/start/last-start.ts'
import { SNAPSHOT_MS } from '../timing.ts'

export async function ensureSnapshot(
  name: string,
  binary: string,
  paths: KubernetesPaths,
  path: string,
): Promise<void> {
  if (readSnapshot(paths.state) === name) return
  // Create the snapshot directory here, because k3s does not create a directory that is passed with --dir.
  await mkdir(directoryOf(paths), { recursive: true, mode: 0o700 })
  // Override any --etcd-snapshot-dir that the user has set. --dir is an alias that all k3s releases accept.
  const where = ['--data-dir', paths.data, '--dir', directoryOf(paths)]
  const result = await runProgram(binary, ['etcd-snapshot', 'save', '--name', name, ...where], {
    timeoutMs: SNAPSHOT_MS,
    // Ignore config.yaml: its `server` key would send the command to another server.
    env: { PATH: path, K3S_CONFIG_FILE: '/dev/null', K3S_DATA_DIR: paths.data },
    isEnvWhole: true,
  })
  if (!result.ok) throw snapshotFailed('k3s', result.why)
  const file = await newestOf(name, paths)
  if (file === null)
    throw snapshotFailed(
      'k3s',
      `k3s reported success, but ${directoryOf(paths)} has no snapshot called ${name}`,
    )
  await writeSnapshot(paths.state, name, file)
}

export async function findSnapshot(name: string, paths: KubernetesPaths): Promise<string> {
  const file = await newestOf(name, paths)
  if (file === null) throw snapshotMissing('k3s', name, directoryOf(paths))
  return file
}

const directoryOf = ({ server }: KubernetesPaths): string => join(server, 'db/snapshots')

async function newestOf(name: string, paths: KubernetesPaths): Promise<string | null> {
  const directory = directoryOf(paths)
  const files = (await readdir(directory).catch(() => []))
    .filter((file) => isSnapshotNamed(file, name))
    .sort()
  const file = files.at(-1)
  return file === undefined ? null : join(directory, file)
}

/** Whether the file is the named snapshot. k3s appends the node name, a timestamp and, if compressed, an extension. */
export const isSnapshotNamed = (file: string, name: string): boolean =>
  file === name || file.startsWith(`${name}-`)
