/**
 * Runs the same upgrade hooks as kairos-agent (kairos-agent: pkg/action/upgrade.go): the cloud-config stages before,
 * after and inside the new root. Also creates the configured directories for bind mounts in the new root.
 */
import { mkdir } from 'node:fs/promises'
import { posix } from 'node:path'
import { parse } from 'yaml'
import * as z from 'zod'
import { changeImage, imageHasPath } from '../../images/debugfs.ts'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS } from '../../shell.ts'

export interface KairosStages {
  runBefore(): Promise<void>
  /** Runs the cloud-config's upgrade hooks in a chroot of the new image. The hooks may modify the image. */
  runInside(image: string): Promise<void>
  runAfter(): Promise<void>
}

export const NO_STAGES: KairosStages = {
  runBefore: async () => undefined,
  runInside: async () => undefined,
  runAfter: async () => undefined,
}

const AGENT = 'kairos-agent'
const directoriesSchema = z.array(z.string().regex(/^\/?[\w.@+-]+(\/[\w.@+-]+)*\/?$/)).nullish()

/**
 * A shell script that runs the user's upgrade hooks in a chroot of the new OS image. It runs in its own mount
 * namespace, so that nothing stays mounted if the daemon is killed.
 */
const CHROOT_SCRIPT = `
set -e
mount -o loop "$0" "$1"
bound=
for at in dev dev/pts proc sys oem usr/local; do
  [ -d "/$at" ] && [ -d "$1/$at" ] || continue
  mount -o bind "/$at" "$1/$at"
  bound="$at $bound"
done
code=0
chroot "$1" ${AGENT} run-stage after-upgrade-chroot || code=$?
for at in $bound; do umount "$1/$at"; done
umount "$1"
exit $code
`

export async function kairosStages(shell: Shell, mountPoint: string): Promise<KairosStages> {
  if (!(await shell.has(AGENT))) return NO_STAGES

  // kairos-agent exits with 0 even if a user's upgrade hook fails, unless the cloud-config sets `strict: true`.
  const runStage = (stage: string) =>
    runOrThrow(shell, AGENT, ['run-stage', stage], { timeoutMs: STAGE_TIMEOUT_MS })

  return {
    runBefore: async () => void (await runStage('before-upgrade')),
    runInside: async (image) => {
      await addDirectories(image, await extraDirectories(shell))
      // An image without kairos-agent cannot run cloud-config stages.
      if (!(await hasAgent(image))) return

      await mkdir(mountPoint, { recursive: true })
      await runOrThrow(shell, 'unshare', ['-m', 'sh', '-c', CHROOT_SCRIPT, image, mountPoint], {
        timeoutMs: STAGE_TIMEOUT_MS,
      })
    },
    runAfter: async () => void (await runStage('after-upgrade')),
  }
}

async function hasAgent(image: string): Promise<boolean> {
  for (const directory of ['/usr/bin', '/usr/sbin', '/bin', '/sbin']) {
    if (await imageHasPath(image, `${directory}/${AGENT}`)) return true
  }
  return false
}

async function extraDirectories(shell: Shell): Promise<readonly string[]> {
  // `kairos-agent config get` takes a jq expression, so a key with hyphens must be quoted.
  const text = await runOrThrow(shell, AGENT, ['config', 'get', 'upgrade."extra-dirs-rootfs"'])
  return directoriesSchema.parse(parse(text)) ?? []
}

async function addDirectories(image: string, directories: readonly string[]): Promise<void> {
  const desiredPaths = new Set<string>()
  for (const directory of directories) {
    const parts = posix.join('/', directory).split('/').slice(1)
    for (const i of parts.keys()) desiredPaths.add(`/${parts.slice(0, i + 1).join('/')}`)
  }

  const requests: string[] = []
  for (const path of desiredPaths) {
    if (path !== '/' && !(await imageHasPath(image, path))) requests.push(`mkdir "${path}"`)
  }
  if (requests.length > 0) await changeImage(image, requests)
}
