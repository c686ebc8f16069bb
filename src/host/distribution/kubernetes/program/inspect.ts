/** Reads the architecture, version and checksum of a k3s or k0s binary that the user supplies. */

import type { Explanation } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import { k3sVersion } from '../../../../core/kubernetes/settings.ts'
import { sha256Of } from '../../../base/files/checksum.ts'
import { noexecMountOf } from '../../../base/files/declared-disks.ts'
import { isExecutable } from '../../../base/files/read.ts'
import { runProgram } from '../../../base/run-program.ts'
import { K0S } from '../../k0s/program.ts'
import { K3S } from '../../k3s/program.ts'
import { type Architecture, ownArchitecture, readProgramFormat } from './elf.ts'
import { versionIn } from './program-info.ts'

export interface ProgramFile {
  readonly path: string
  readonly arch: Architecture
  readonly sha256: string
  /** The version that the binary reports, or null if it is for another architecture and cannot be run. */
  readonly version: string | null
}

const VERSION_MS = 60_000

export async function inspectProgram(kind: KubernetesKind, path: string): Promise<ProgramFile | Explanation> {
  const release = `use an official ${kind} release binary`
  const found = await readProgramFormat(path).catch(() => null)
  const own = ownArchitecture()
  if (found === null) return { message: `cannot read the file ${path}`, hint: release }
  const arch = found.kind === 'elf' ? found.architecture : own
  if (found.kind === 'none' || arch === null || arch === 'other') {
    return { message: `${path} is not a program for amd64, arm64 or arm`, hint: release }
  }
  const sha256 = await sha256Of(path)
  if (arch !== own) return { path, arch, sha256, version: null }
  if (!(await isExecutable(path))) {
    return (
      noexecMountOf(path) ?? { message: `${path} is not executable`, hint: `run \`chmod +x ${path}\` first` }
    )
  }
  const program = kind === 'k3s' ? K3S : K0S
  const { stdout, stderr } = await runProgram(path, program.versionArguments, { timeoutMs: VERSION_MS })
  const version = versionIn(program, stdout)
  if (version !== null && k3sVersion(version)?.kind === kind) return { path, arch, sha256, version }
  const output = (stderr || stdout).slice(0, 200) || 'no output'
  return { message: `${path} does not report a ${kind} version: ${output}`, hint: release }
}
