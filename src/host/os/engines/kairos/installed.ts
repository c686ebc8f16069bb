/**
 * Locates this machine's Kairos slots, which are on the COS_STATE partition. A recovery system does not mount COS_STATE
 * (immucore: MountRootDagStep). There, muster mounts the partition only for the duration of each operation, because
 * `kairos-agent reset` must be able to mount it too.
 */
import { existsSync, globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { SerialQueue } from '../../../base/serial-queue.ts'
import { encryptedDiskPaths, isEncrypted } from '../../encrypted-layout/paths.ts'
import { BOOT_ARGS, BOOT_ARGS_HEADER } from '../../images/boot-settings.ts'
import { filesInImage } from '../../images/image-files.ts'
import { SlotError } from '../../slot-engine.ts'
import { readBootedSlot } from './booted-slot.ts'
import type { KairosEngineOptions } from './engine.ts'
import { KAIROS_PATHS, toKairosLayout } from './layout.ts'
import { createSlotDisk, type SlotDisk, whileMounted } from './slot-disk.ts'

const STATE_DEVICE = '/dev/disk/by-label/COS_STATE'
const STATE_IN_RECOVERY = '/run/cos/state'

export async function installedSlots(root: string): Promise<KairosEngineOptions> {
  const state = join(root, KAIROS_PATHS.state)
  const grubEnvMountPoint = isEncryptedMount(root, KAIROS_PATHS.oem) ? state : join(root, KAIROS_PATHS.oem)
  const oem = isEncrypted(root) ? encryptedDiskPaths(root).clear : grubEnvMountPoint
  const recovery = join(root, KAIROS_PATHS.recovery)

  const booted: KairosEngineOptions['booted'] = () => readBootedSlot(root)
  const layout = toKairosLayout({ state, oem, recovery })
  const hasSlots = existsSync(layout.active) || existsSync(layout.passive)

  if (hasSlots || (await booted()).slot !== 'recovery') {
    const disk = createSlotDisk({ mountPoint: state, oemPoint: oem, recoveryPoint: recovery })
    // Only images with muster's own initrd have this file.
    const ignoresLabel = existsSync(join(root, 'boot/counted'))
    return { layout, disk, booted, ignoresLabel, checkBootable: (image) => checkBootArgs(state, image) }
  }

  const mountPoint = join(root, STATE_IN_RECOVERY)
  const disk = createSlotDisk({ mountPoint, oemPoint: oem, recoveryPoint: state })
  const withMount: WithMount = (action) => whileMounted(STATE_DEVICE, mountPoint, 'ro', action)
  return {
    layout: toKairosLayout({ state: mountPoint, oem, recovery: state }),
    disk: mountedOnDemand(disk, withMount),
    booted,
  }
}

/**
 * Whether the mount is on a device-mapper device, and so presumably encrypted. If /oem is encrypted, Kairos keeps
 * GRUB's environment file on the COS_STATE partition instead (kairos-agent: bootentries.go).
 */
function isEncryptedMount(root: string, point: string): boolean {
  const path = join(root, 'proc/self/mounts')
  const mounts = existsSync(path) ? readFileSync(path, 'utf8').split('\n') : []
  const source = mounts.map((line) => line.split(' ')).findLast((fields) => fields[1] === point)?.[0] ?? ''
  return /^\/dev\/(mapper\/|dm-)/.test(source)
}

/** Throws if this machine's GRUB reads the kernel command line from a file that the image lacks. */
async function checkBootArgs(state: string, image: string): Promise<void> {
  const configs = globSync(['grub.cfg', '{grub,grub2,boot/grub,boot/grub2}/grub.cfg'], { cwd: state })
  const needsBootArgs = configs.some((config) =>
    readFileSync(join(state, config), 'utf8').includes(BOOT_ARGS),
  )
  if (!needsBootArgs) return

  const script = await filesInImage(image).text(BOOT_ARGS)
  if (script !== '' && !script.startsWith(BOOT_ARGS_HEADER)) return
  throw new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `the image has no ${BOOT_ARGS} from Kairos, which this machine’s GRUB needs for the kernel command line`,
    'build the image from a Kairos image (kairos-init writes that file); the installed OS is unchanged',
  )
}

type WithMount = <T>(action: () => Promise<T>) => Promise<T>

/** Mounts the disk for each operation. Reads are cached until the next write, because the status is polled often. */
export function mountedOnDemand(disk: SlotDisk, withMount: WithMount): SlotDisk {
  const queue = new SerialQueue()
  let isWriting = false
  const cacheClearers: (() => void)[] = []

  /** Runs an action with the disk mounted. Actions are queued, or one could unmount the disk while another uses it. */
  const runMounted: WithMount = (action) => (isWriting ? action() : queue.run(() => withMount(action)))

  const cached = <T>(query: (path: string) => Promise<T>): ((path: string) => Promise<T>) => {
    const cache = new Map<string, T>()
    cacheClearers.push(() => cache.clear())
    return async (path) => {
      const cachedResult = cache.get(path)
      if (cachedResult !== undefined && !isWriting) return cachedResult

      const result = await runMounted(() => query(path))
      cache.set(path, result)
      return result
    }
  }

  return {
    ...disk,
    read: cached(disk.read),
    size: cached(disk.size),
    superblock: cached(disk.superblock),
    freeBytes: (path) => runMounted(() => disk.freeBytes(path)),
    capacity: (path) => runMounted(() => disk.capacity(path)),
    digest: (path) => runMounted(() => disk.digest(path)),
    writable: (action) =>
      runMounted(async () => {
        isWriting = true
        try {
          return await disk.writable(action)
        } finally {
          isWriting = false
          for (const clearCache of cacheClearers) clearCache()
        }
      }),
  }
}
