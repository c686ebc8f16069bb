/** Adds the boot settings and the k3s or k0s binary that the cloud-config asks for to an unpacked OS image. */
import { ENCRYPTION_BINARIES, findMissingBinaries } from '../../host/os/images/base-binaries.ts'
import { type BootSettings, missingSettings, readBootSettings } from '../../host/os/images/boot-settings.ts'
import { filesInRoot, findBinaryInImage } from '../../host/os/images/image-files.ts'
import { DiskError } from '../disk-images/errors.ts'
import type { UnpackedSystem } from '../disk-images/system-source.ts'
import { addBootSettings } from './add-boot-settings.ts'
import { addKubernetes, type SystemOptions } from './build.ts'
import { hasDesiredKubernetes } from './kubernetes.ts'

export interface CompleteOptions extends SystemOptions {
  readonly boot: BootSettings
  readonly isEncrypted: boolean
  onWarning(text: string): void
}

/** Returns whether anything was added to the system. */
export async function completeSystem(
  { root, isFinal }: UnpackedSystem,
  options: CompleteOptions,
): Promise<boolean> {
  const { boot, isEncrypted } = options
  const files = filesInRoot(root)

  const missingBinaries = isEncrypted ? await findMissingBinaries(files, ENCRYPTION_BINARIES) : []
  if (missingBinaries.length > 0) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `this OS image cannot encrypt its disk, because it lacks ${missingBinaries.join(', ')}`,
      'install the programs before `RUN muster image finish`, or remove `disk_encryption`',
    )
  }

  const { persistent, kernelArguments } = missingSettings(boot, await readBootSettings(files))
  const addedSettings = [...persistent, ...kernelArguments]
  if (isFinal && addedSettings.length > 0) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `the system of a disk image is reused unchanged, so muster cannot add ${addedSettings.join(', ')}`,
      'add these settings when you build that disk image, or name a container image in `image.from`',
    )
  }

  await addBootSettings(root, boot)
  const isKubernetesAdded = await completeKubernetes({ root, isFinal }, options)
  return isKubernetesAdded || addedSettings.length > 0
}

/** Returns whether k3s or k0s was added or replaced. */
async function completeKubernetes(
  { root, isFinal }: UnpackedSystem,
  options: CompleteOptions,
): Promise<boolean> {
  const { kubernetes, arch, signal } = options
  if (kubernetes === null || (await hasDesiredKubernetes(root, arch, kubernetes.cluster, signal))) {
    return false
  }
  if (!isFinal) return await addKubernetes(root, kubernetes, options)

  const { distribution } = kubernetes.cluster
  if ((await findBinaryInImage(filesInRoot(root), distribution)) !== null) {
    options.onWarning(
      `the system of a disk image is reused unchanged, and has another ${distribution} than the cloud-config names, so the machines must download it`,
    )
  }
  return false
}
