/** Keeps the machine names in /etc/hosts, and restores them when a program such as cloud-init rewrites the file. */
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { MeshName } from '../../../core/mesh-order.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { fileFingerprint, HOSTS_FILE, writeHostNames } from '../../net/hosts-file.ts'

const POLL_MS = 60_000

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
  let wanted: readonly MeshName[] | null = null
  let problem: HostProblem | null = null
  let settled: { readonly names: readonly MeshName[]; readonly file: string } | null = null

  const settle = async (names: readonly MeshName[]): Promise<void> => {
    const file = await fileFingerprint(path)
    if (settled?.names === names && settled.file === file) return
    try {
      const isWritten = await writeHostNames(path, interfaceName, names)
      // Remember /etc/hosts as up to date only if it needed no change. After a write, the next pass reads the file
      // again, in case another program wrote to it at the same time.
      settled = isWritten ? null : { names, file }
      if (isWritten) log('info', 'names.written', { count: names.length })
      problem = null
    } catch (error) {
      const message = errorText(error)
      if (problem === null) log('warn', 'names.unwritten', { message })
      problem = unwritten(path, message)
    }
  }

  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      if (wanted !== null) await settle(wanted)
      return POLL_MS
    },
  })
  return {
    update(names) {
      wanted = names
      loop.wake()
    },
    current: () => wanted,
    problems: () => (problem === null ? [] : [problem]),
    async stop(keep) {
      await loop.stop()
      if (!keep) await settle([])
    },
  }
}

const unwritten = (path: string, reason: string): HostProblem => ({
  code: 'names.unwritten',
  severity: 'info',
  message: `cannot write the machines’ names into ${path}, so this machine cannot resolve them: ${reason}`,
  hint: 'make the file writable, or set muster.vpn.names to false',
})
