/** Keeps the machine names in /etc/hosts, and restores them when a program such as cloud-init rewrites the file. */
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { MeshName } from '../../../core/mesh-spec.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { fileFingerprint, HOSTS_FILE, writeHostNames } from '../../net/hosts-file.ts'

const POLL_INTERVAL_MS = 60_000

interface MachineNamesOptions {
  readonly path?: string
  readonly interfaceName: string
  readonly log: WriteLog
}

export interface MachineNames {
  update(names: readonly MeshName[]): void
  current(): readonly MeshName[] | null
  problems(): readonly HostProblem[]
  /** Stops updating /etc/hosts. With `keep`, the names stay in the file, because the mesh stays up. */
  stop(keep: boolean): Promise<void>
}

export function startMachineNames({
  path = HOSTS_FILE,
  interfaceName,
  log,
}: MachineNamesOptions): MachineNames {
  let desiredNames: readonly MeshName[] | null = null
  let problem: HostProblem | null = null
  let upToDate: { readonly names: readonly MeshName[]; readonly file: string } | null = null

  const syncHostsFile = async (names: readonly MeshName[]): Promise<void> => {
    const fingerprint = await fileFingerprint(path)
    if (upToDate?.names === names && upToDate.file === fingerprint) return

    try {
      const isWritten = await writeHostNames(path, interfaceName, names)
      // Remember /etc/hosts as up to date only if it needed no change. After a write, the next pass reads the file
      // again, in case another program wrote to it at the same time.
      upToDate = isWritten ? null : { names, file: fingerprint }
      if (isWritten) log('info', 'names.written', { count: names.length })
      problem = null
    } catch (error) {
      const message = errorText(error)
      if (problem === null) log('warn', 'names.unwritten', { message })
      problem = unwrittenProblem(path, message)
    }
  }

  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      if (desiredNames !== null) await syncHostsFile(desiredNames)
      return POLL_INTERVAL_MS
    },
  })

  return {
    update(names) {
      desiredNames = names
      loop.wake()
    },
    current: () => desiredNames,
    problems: () => (problem === null ? [] : [problem]),
    async stop(keep) {
      await loop.stop()
      if (!keep) await syncHostsFile([])
    },
  }
}

const unwrittenProblem = (path: string, reason: string): HostProblem => ({
  code: 'names.unwritten',
  message: `cannot write the machines’ names into ${path}, so this machine cannot resolve them: ${reason}`,
  hint: 'make the file writable, or set muster.vpn.names to false',
})
