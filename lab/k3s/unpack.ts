/**
 * Before any command except `--version`, k3s extracts its binaries, once per version, and runs them. It does not call
 * fsync, and later checks only that the version's directory exists.
 */
import { createHash } from 'node:crypto'
import {
  existsSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { buildInfo } from '../kubernetes/build-info.ts'
import { Fatal } from '../kubernetes/log.ts'

/** @param dataDirectory the value of --data-dir, which overrides the environment and the default */
export function unpack(dataDirectory = process.env.K3S_DATA_DIR ?? '/var/lib/rancher/k3s'): void {
  const checksum = createHash('sha256').update(buildInfo.version).digest('hex')
  const own = join(dataDirectory, 'data', checksum)
  if (!existsSync(own)) extract(own, checksum)
  const program = join(own, 'bin/k3s')
  if (readFileSync(program, 'utf8') !== buildInfo.version)
    throw new Fatal(`exec ${program} failed: exec format error`)
}

function extract(own: string, checksum: string): void {
  // The real k3s uses a single temporary directory, protected by a lock.
  const temporary = `${own}-${process.pid}-tmp`
  mkdirSync(join(temporary, 'bin'), { recursive: true })
  writeFileSync(join(temporary, 'bin/k3s'), buildInfo.version)
  writeFileSync(join(temporary, 'bin/.sha256sums'), `${checksum}  k3s\n`)
  try {
    const current = join(own, '../current')
    if (lstatSync(current, { throwIfNoEntry: false })) renameSync(current, join(own, '../previous'))
    symlinkSync(own, current)
    renameSync(temporary, own)
  } catch (error) {
    rmSync(temporary, { recursive: true })
    if (!existsSync(own)) throw error
  }
}
