/** Adds persistent directories and kernel arguments to the root directory of an OS image. */
import { lstatSync } from 'node:fs'
import { chmod, mkdir, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import {
  BOOT_ARGS,
  BOOT_ARGS_HEADER,
  type BootSettings,
  isPersistent,
  kernelArgumentLine,
  missingSettings,
  PERSISTENT_LIST,
  readBootSettings,
  SLOTS_SCRIPT,
} from '../../host/os/images/boot-settings.ts'
import { FINISH_HINT } from '../../host/os/images/content-checks.ts'
import { filesInRoot } from '../../host/os/images/image-files.ts'
import { DiskError } from '../disk-images/errors.ts'

/** The kernel reads 2,048 characters, and GRUB passes the reason for a fallback after the owner's arguments. */
const ARGUMENTS_LENGTH_MAX = 1_500

export async function addBootSettings(root: string, desiredSettings: BootSettings): Promise<void> {
  const files = filesInRoot(root)
  const currentSettings = await readBootSettings(files)
  const { persistent, kernelArguments } = missingSettings(desiredSettings, currentSettings)

  if (persistent.length > 0) {
    if (!(await files.text(SLOTS_SCRIPT)).includes(PERSISTENT_LIST.slice(1))) {
      throw new DiskError(
        'MUSTER_E_DISK_SYSTEM',
        `the boot scripts of this OS image cannot make ${persistent.join(', ')} persistent`,
        `install this release of muster in the image, and ${FINISH_HINT}`,
      )
    }

    // The root is read-only at boot, so the mount points must exist.
    for (const path of persistent) await makeDirectoryInImage(root, path)
    const allDirectories = [...new Set([...currentSettings.persistent, ...persistent])]
    const outermost = allDirectories.filter((path) => !isPersistent(dirname(path), allDirectories))
    await writeFileInImage(root, PERSISTENT_LIST, `${outermost.sort().join('\n')}\n`)
  }

  if (kernelArguments.length === 0) return
  if ([...currentSettings.kernelArguments, ...kernelArguments].join(' ').length > ARGUMENTS_LENGTH_MAX) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `the kernel arguments are longer than ${ARGUMENTS_LENGTH_MAX} characters`,
      'move the options of kernel modules to /etc/modprobe.d',
    )
  }

  const currentText = (await files.text(BOOT_ARGS)) || BOOT_ARGS_HEADER
  await writeFileInImage(
    root,
    BOOT_ARGS,
    `${currentText.trimEnd()}\n${kernelArguments.map(kernelArgumentLine).join('')}`,
  )
}

async function writeFileInImage(root: string, path: string, text: string): Promise<void> {
  const file = await prepareFileInImage(root, path)
  await writeFile(file, text)
  await chmod(file, 0o644)
}

/** Clears the way for a file in the image, and returns its path on this computer. */
export async function prepareFileInImage(root: string, path: string): Promise<string> {
  await makeDirectoryInImage(root, dirname(path))
  await rm(join(root, path), { force: true })
  return join(root, path)
}

/** Refuses symlinks, which would lead out of the image, both on this computer and in the initrd. */
async function makeDirectoryInImage(root: string, path: string): Promise<void> {
  if (path === '/') return
  await makeDirectoryInImage(root, dirname(path))

  const stats = lstatSync(join(root, path), { throwIfNoEntry: false })
  if (stats?.isDirectory()) return
  if (stats !== undefined) {
    throw new DiskError(
      'MUSTER_E_DISK_SYSTEM',
      `${path} in the OS image is a file or a symbolic link`,
      'make it a directory, or name the directory that it links to',
    )
  }

  await mkdir(join(root, path))
  await chmod(join(root, path), 0o755)
}
