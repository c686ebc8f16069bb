/** Gives an operating system what the cloud-config asks for, whether muster or the owner's Dockerfile built it. */
import { ENCRYPTION_PROGRAMS, missingPrograms } from '../../host/os/images/base-programs.ts'
import { type BootSettings, missingSettings, readBootSettings } from '../../host/os/images/boot-settings.ts'
import { filesInRoot, findProgram } from '../../host/os/images/image-files.ts'
import { DiskError } from '../disk-images/errors.ts'
import type { UnpackedSystem } from '../disk-images/system-source.ts'
import { addBootSettings } from './add-boot-settings.ts'
import { addKubernetes, type SystemOptions } from './build.ts'

export interface CompleteOptions extends SystemOptions {
  readonly boot: BootSettings
  readonly isEncrypted: boolean
}

export async function completeSystem(
  { root, isFinal }: UnpackedSystem,
  options: CompleteOptions,
): Promise<void> {
  const { boot, isEncrypted, kubernetes } = options
  const files = filesInRoot(root)
  const missing = isEncrypted ? await missingPrograms(files, ENCRYPTION_PROGRAMS) : []
  if (missing.length > 0)
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `this OS image cannot encrypt its disk, because it lacks ${missing.join(', ')}`,
      'install the programs before `RUN muster image finish`, or remove `disk_encryption`',
    )
  if (isFinal) return refuseChanges(missingSettings(boot, await readBootSettings(files)))
  await addBootSettings(root, boot)
  if (kubernetes !== null && (await findProgram(files, kubernetes.cluster.distribution)) === null)
    await addKubernetes(root, kubernetes, options)
}

function refuseChanges({ persistent, kernelArguments }: BootSettings): void {
  const wanted = [...persistent, ...kernelArguments]
  if (wanted.length === 0) return
  throw new DiskError(
    'MUSTER_E_DISK_SYSTEM',
    `the system of a disk image is reused unchanged, so muster cannot add ${wanted.join(', ')}`,
    'add these settings when you build that disk image, or name a container image in `image.from`',
  )
}
