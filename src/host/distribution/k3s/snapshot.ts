/** Takes an etcd snapshot with `k3s etcd-snapshot` before a rollout, under the name that the plan specifies. */
import { createReadStream, createWriteStream } from 'node:fs'
import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { createInflateRaw } from 'node:zlib'
import { errorText } from '../../../core/base/error-text.ts'
import { runProgram } from '../../base/run-program.ts'
import type { KubernetesPaths } from '../kubernetes/paths.ts'
import { resetFailed, snapshotFailed, snapshotMissing } from '../kubernetes/problems/restore-problems.ts'
import { readSnapshotName, recordSnapshot } from '../kubernetes/start/last-start.ts'
import { ETCD_SNAPSHOT_TIMEOUT_MS } from '../timing.ts'

export async function ensureSnapshot(
  name: string,
  binary: string,
  paths: KubernetesPaths,
  searchPath: string,
): Promise<void> {
  if (readSnapshotName(paths.state) === name) return

  // Create the snapshot directory here, because k3s does not create a directory that is passed with --dir.
  await mkdir(snapshotDirectory(paths), { recursive: true, mode: 0o700 })

  // Override any --etcd-snapshot-dir that the user has set. --dir is an alias that all k3s releases accept.
  const directoryFlags = ['--data-dir', paths.data, '--dir', snapshotDirectory(paths)]
  const result = await runProgram(binary, ['etcd-snapshot', 'save', '--name', name, ...directoryFlags], {
    timeoutMs: ETCD_SNAPSHOT_TIMEOUT_MS,
    // Ignore config.yaml: its `server` key would send the command to another server.
    env: { PATH: searchPath, K3S_CONFIG_FILE: '/dev/null', K3S_DATA_DIR: paths.data },
    isEnvWhole: true,
  })
  if (!result.ok) throw snapshotFailed('k3s', result.why)

  const file = await findNewestSnapshot(name, paths)
  if (file === null) {
    throw snapshotFailed(
      'k3s',
      `k3s reported success, but ${snapshotDirectory(paths)} has no snapshot called ${name}`,
    )
  }
  await recordSnapshot(paths.state, name, file)
}

/** Returns the path of a snapshot that k3s can restore. */
export async function findSnapshot(name: string, paths: KubernetesPaths): Promise<string> {
  const file = await findNewestSnapshot(name, paths)
  if (file === null) throw snapshotMissing('k3s', name, snapshotDirectory(paths))
  return file.endsWith(ZIP_EXTENSION) ? await unzip(file) : file
}

const ZIP_EXTENSION = '.zip'
/** The fixed part of a zip entry's header, and where it has the lengths of the two fields that follow it. */
const ZIP_HEADER = { bytes: 30, nameLengthAt: 26, extraLengthAt: 28 }

/**
 * Unpacks a snapshot of `--etcd-snapshot-compress` beside its archive, as k3s would. k3s before v1.36.5 looks for the
 * archive at a wrong path (k3s-io/k3s#14526). The archive has one deflated entry, whose checksum etcd verifies.
 */
async function unzip(archive: string): Promise<string> {
  const { bytes, nameLengthAt, extraLengthAt } = ZIP_HEADER
  const path = archive.slice(0, -ZIP_EXTENSION.length)

  try {
    const header = await buffer(createReadStream(archive, { end: bytes - 1 }))
    const start = bytes + header.readUInt16LE(nameLengthAt) + header.readUInt16LE(extraLengthAt)
    await pipeline(
      createReadStream(archive, { start }),
      createInflateRaw(),
      createWriteStream(path, { mode: 0o600 }),
    )
    return path
  } catch (error) {
    await rm(path, { force: true })
    throw resetFailed('k3s', `cannot unpack ${archive}: ${errorText(error)}`)
  }
}

const snapshotDirectory = ({ server }: KubernetesPaths): string => join(server, 'db/snapshots')

async function findNewestSnapshot(name: string, paths: KubernetesPaths): Promise<string | null> {
  const directory = snapshotDirectory(paths)
  const files = (await readdir(directory).catch(() => []))
    .filter((file) => isSnapshotNamed(file, name))
    .sort()
  const file = files.at(-1)
  return file === undefined ? null : join(directory, file)
}

/** Whether the file is the named snapshot. k3s appends the node name, a timestamp and, if compressed, an extension. */
export const isSnapshotNamed = (file: string, name: string): boolean =>
  file === name || file.startsWith(`${name}-`)
