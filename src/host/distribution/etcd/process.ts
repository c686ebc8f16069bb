/** Checks etcd's version, and finds its process by scanning /proc, because a PID file could be stale or missing. */
import { existsSync } from 'node:fs'
import { basename } from 'node:path'
import { isExecutable } from '../../base/files/read.ts'
import { findProcess, readCommandLine } from '../../base/processes.ts'
import { runProgram } from '../../base/run-program.ts'
import {
  brokenEtcd,
  type DatastoreError,
  noEtcd,
  notExecutable,
  slowEtcd,
  unknownEtcd,
  unusableEtcd,
} from '../datastore-problems.ts'
import { hostArchitecture, readBinaryFormat } from '../kubernetes/binary/elf.ts'
import { SEARCH_PATH } from '../kubernetes/paths.ts'
import { inodeIdentity } from '../service/detached.ts'

/** The supported etcd versions. 3.3 lacks learners; 3.6 and later may reject our flags or migrate data irreversibly. */
const SUPPORTED_SERIES: readonly string[] = ['3.4', '3.5']

/** The timeout for `etcd --version`, long enough for a cold start from a slow SD card. */
const VERSION_TIMEOUT_MS = 60_000

export async function etcdVersion(binary: string): Promise<string> {
  const result = await runProgram(binary, ['--version'], {
    timeoutMs: VERSION_TIMEOUT_MS,
    env: ETCD_ENVIRONMENT,
    isEnvWhole: true,
  })
  if (result.errno === 'ENOENT' && !existsSync(binary)) throw noEtcd(binary)
  if (result.isTimedOut) throw slowEtcd(binary, VERSION_TIMEOUT_MS / 1_000)

  const version = /^etcd Version: (\S{1,32})/m.exec(result.stdout)?.[1]
  if (!result.ok || version === undefined) {
    throw await diagnoseUnusableEtcd(binary, result.stderr || result.stdout || result.why)
  }

  const series = version.split('.').slice(0, 2).join('.')
  if (!SUPPORTED_SERIES.includes(series)) throw unknownEtcd(binary, version, SUPPORTED_SERIES)
  return version
}

export async function diagnoseUnusableEtcd(binary: string, output: string): Promise<DatastoreError> {
  if (!(await isExecutable(binary))) return notExecutable(binary)

  const format = await readBinaryFormat(binary).catch(() => null)
  if (format?.kind === 'none') return brokenEtcd(binary, 'not a program: the file is damaged')

  const localArchitecture = hostArchitecture()
  if (format?.kind === 'elf' && localArchitecture !== null && format.architecture !== localArchitecture) {
    return brokenEtcd(
      binary,
      `built for ${format.architecture === 'other' ? 'another architecture' : format.architecture}, but this machine is ${localArchitecture}`,
    )
  }

  return unusableEtcd(binary, output)
}

export async function findEtcdPid(binary: string, dataDirectory: string): Promise<number | null> {
  const directoryIdentity = await inodeIdentity(dataDirectory)
  if (directoryIdentity === null) return null

  return findProcess(async (pid) => {
    const [command = '', ...args] = readCommandLine(pid)
    if (basename(command) !== basename(binary) || !args.includes(`--data-dir=${dataDirectory}`)) return false
    return (await inodeIdentity(`/proc/${pid}/root${dataDirectory}`)) === directoryIdentity
  })
}

/**
 * etcd's whole environment. It inherits nothing, because the daemon's environment may contain a token or ETCD_*
 * settings. On ARM, etcd 3.4 refuses to start without ETCD_UNSUPPORTED_ARCH.
 */
export const ETCD_ENVIRONMENT: Readonly<Record<string, string>> = {
  PATH: SEARCH_PATH,
  ...(process.arch.startsWith('arm') ? { ETCD_UNSUPPORTED_ARCH: process.arch } : {}),
}
