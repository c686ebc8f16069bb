/** Implements `muster image finish`, which runs in a container build and makes that container image bootable. */
import { existsSync } from 'node:fs'
import { readlink } from 'node:fs/promises'
import { join } from 'node:path'
import { runProgram } from '../../host/base/run-program.ts'
import { findMissingBinaries, INITRD_BINARIES, SYSTEM_BINARIES } from '../../host/os/images/base-binaries.ts'
import type { BootSettings } from '../../host/os/images/boot-settings.ts'
import { contentFindings } from '../../host/os/images/content-checks.ts'
import { filesInRoot } from '../../host/os/images/image-files.ts'
import { fileWarnings, variableWarnings } from '../../host/os/images/unused-content.ts'
import { DiskError } from '../disk-images/errors.ts'
import { addBootSettings } from './add-boot-settings.ts'

const FINISH_SCRIPT = '/usr/share/muster/debian/finish.sh'
/** The PID namespace of all processes outside containers (Linux: PROC_PID_INIT_INO). */
const HOST_PID_NAMESPACE = 'pid:[4026531836]'
const SERVICE_MANAGER_MARKERS = ['run/systemd/system', 'run/openrc/softlevel']

/** @param version the image's version, or null to use the time */
export async function finishImage(version: string | null, settings: BootSettings): Promise<void> {
  await checkBaseImage('/')

  const { ok } = await runProgram('/bin/sh', [FINISH_SCRIPT, version ?? ''], {
    // Leave out the tools that muster's tarball brings, which cannot run in an initrd.
    env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin' },
    isEnvWhole: true,
    stdio: 'inherit',
  })
  if (!ok) {
    throw new DiskError(
      'MUSTER_E_DISK_BUILD',
      'the image cannot be finished',
      'fix the error that is shown above',
    )
  }

  await addBootSettings('/', settings)
  // Every finding is an error here, because Docker hides the output of a successful step.
  const [finding] = await contentFindings(filesInRoot('/'))
  if (finding !== undefined) throw new DiskError('MUSTER_E_DISK_SYSTEM', finding.message, finding.hint)
}

/** Names what will not reach the machines. A build step sees ENV and ARG as its variables, but no other instruction. */
export async function finishWarnings(root: string, variables: readonly string[]): Promise<string[]> {
  // Docker passes its client's proxies to every step.
  const imageVariables = variables.filter((name) => !/_proxy$/i.test(name))
  return [...(await fileWarnings(filesInRoot(root))), ...variableWarnings(imageVariables)]
}

/** Throws unless the root is a container build that has everything for a bootable image. Changes nothing. */
export async function checkBaseImage(root: string): Promise<void> {
  const hasFile = (path: string): boolean => existsSync(join(root, path))
  const namespace = await readlink(join(root, 'proc/self/ns/pid')).catch(() => null)
  if (namespace === null || namespace === HOST_PID_NAMESPACE || SERVICE_MANAGER_MARKERS.some(hasFile)) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      'this command runs only in a container build, because it replaces the initrd and deletes the SSH host keys',
      'write `RUN muster image finish` in a Dockerfile',
    )
  }

  if (hasFile('etc/kairos-release')) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      'this is a Kairos image, which has its own initrd',
      'remove this command, and follow config/kairos/Dockerfile',
    )
  }

  if (!hasFile(FINISH_SCRIPT)) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      'muster is not installed in /usr, and the machines’ data partition hides /usr/local',
      'unpack the tarball with `tar -C /usr --strip-components=1 -xzf FILE`',
    )
  }

  const missingBinaries = await findMissingBinaries(filesInRoot(root), [
    ...INITRD_BINARIES,
    ...SYSTEM_BINARIES,
  ])
  if (missingBinaries.length > 0) {
    throw new DiskError(
      'MUSTER_E_DISK_TOOLS',
      `the base image lacks ${missingBinaries.join(', ')}`,
      'install a kernel and the packages with these files earlier in the Dockerfile',
    )
  }
}
