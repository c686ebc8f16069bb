/** Reads the architecture, version and checksum of a k3s or k0s binary that the user supplies. */

import type { Explanation } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import { parseK3sVersion } from '../../../../core/kubernetes/settings.ts'
import { computeFileSha256 } from '../../../base/files/checksum.ts'
import { findNoexecMount } from '../../../base/files/declared-disks.ts'
import { isExecutable } from '../../../base/files/read.ts'
import { runProgram } from '../../../base/run-program.ts'
import { K0S } from '../../k0s/binary.ts'
import { K3S } from '../../k3s/binary.ts'
import { parseBinaryVersion } from './binary-info.ts'
import { type Architecture, hostArchitecture, readBinaryFormat } from './elf.ts'

export interface BinaryFile {
  readonly path: string
  readonly arch: Architecture
  readonly sha256: string
  /** The version that the binary reports, or null if it is for another architecture and cannot be run. */
  readonly version: string | null
}

const VERSION_TIMEOUT_MS = 60_000

export async function inspectBinaryFile(
  kind: KubernetesKind,
  path: string,
): Promise<BinaryFile | Explanation> {
  const releaseHint = `use an official ${kind} release binary`
  const format = await readBinaryFormat(path).catch(() => null)
  const localArchitecture = hostArchitecture()
  if (format === null) return { message: `cannot read the file ${path}`, hint: releaseHint }

  const arch = format.kind === 'elf' ? format.architecture : localArchitecture
  if (format.kind === 'none' || arch === null || arch === 'other') {
    return { message: `${path} is not a program for amd64, arm64 or arm`, hint: releaseHint }
  }

  const sha256 = await computeFileSha256(path)
  if (arch !== localArchitecture) return { path, arch, sha256, version: null }
  if (!(await isExecutable(path))) {
    return (
      findNoexecMount(path) ?? {
        message: `${path} is not executable`,
        hint: `run \`chmod +x ${path}\` first`,
      }
    )
  }

  const binaryInfo = kind === 'k3s' ? K3S : K0S
  const { stdout, stderr } = await runProgram(path, binaryInfo.versionArguments, {
    timeoutMs: VERSION_TIMEOUT_MS,
  })
  const version = parseBinaryVersion(binaryInfo, stdout)
  if (version !== null && parseK3sVersion(version)?.kind === kind) return { path, arch, sha256, version }

  const output = (stderr || stdout).slice(0, 200) || 'no output'
  return { message: `${path} does not report a ${kind} version: ${output}`, hint: releaseHint }
}
