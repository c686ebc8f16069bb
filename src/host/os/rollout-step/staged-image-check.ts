/**
 * Checks that muster will start in a new OS image before the machine boots it. Without muster, nothing would roll back
 * an unhealthy image. The check assembles the new root on a temporary overlay and runs the image's muster there. A
 * defect that the running system also has, such as a missing service, is ignored: muster evidently runs despite it.
 *
 * Only two configuration errors reject the image: an unknown key, which means that the image has an older muster, and a
 * conflicting Kairos provider. Other configuration errors can be false alarms. For example, a referenced file may exist
 * only after the boot, or a setting may be invalid only for forming a new cluster.
 */

import { mkdir } from 'node:fs/promises'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { BASE_FORMAT_LEVEL, isUnsupportedRelease, OLDEST_RELEASE } from '../../../core/base/levels.ts'
import { jsonOrNull } from '../../base/files/json.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { namesInUki } from '../images/uki.ts'
import { runOrThrow, type Shell } from '../shell.ts'
import { type SlotEngine, SlotError } from '../slot-engine.ts'

/** A shell script that checks a system's muster installation, and prints a keyword and details for each finding. */
const CHECK_SCRIPT = `
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin
[ -z "$1" ] || command -v "$1" >/dev/null || echo toolless
command -v muster >/dev/null || { echo missing; exit 0; }
[ ! -d /run/muster-disk ] || [ -x /usr/lib/muster/disk ] || echo shut
starts=
for at in /etc/systemd/system/*.wants/muster.service /usr/lib/systemd/system/*.wants/muster.service \
  /etc/runlevels/*/muster /system/providers/agent-provider-muster /usr/local/system/providers/agent-provider-muster
do
  if [ -e "$at" ] || [ -L "$at" ]; then starts=$at; fi
done
if command -v kairos-agent && command -v agent-provider-muster; then starts=agent-provider-muster; fi >/dev/null
# The tarball of earlier releases has services that name /usr/local, wherever it was unpacked. Kairos' agent mends that.
program=
case $starts in
  '') echo idle ;;
  *agent-provider-muster) ;;
  /etc/runlevels/*)
    program=$(
      [ ! -e /etc/conf.d/muster ] || . /etc/conf.d/muster
      eval "$(grep '^command=' /etc/init.d/muster)"
      echo "$command"
    ) ;;
  *)
    for at in /etc /usr/local/lib /usr/lib /lib; do
      unit=$at/systemd/system/muster.service
      if [ -e $unit ]; then break; fi
    done
    program=$(cat $unit /etc/systemd/system/muster.service.d/*.conf | sed -n 's/^ExecStart=[-@:+!]*//p' | tail -n 1) ;;
esac 2>/dev/null
program=\${program%% *}
[ -z "$program" ] || command -v "$program" >/dev/null || echo "astray $program"
if said=$(muster version 2>&1 >/dev/null)
then
  echo "version $(muster version --json 2>/dev/null | tr '\\n' ' ')"
  echo "config $(muster config check --json 2>/dev/null | tr '\\n' ' ')"
else echo "ends $(printf %s "$said" | tr '\\n' ' ')"
fi
`

/**
 * A shell script that mounts the new OS image under a temporary overlay, and test-runs muster in a chroot there. It
 * copies muster's files from the host's /etc, because most systems keep /etc across upgrades. Kairos does not.
 */
const CHROOT_SCRIPT = `
set -e
mount -t tmpfs -o mode=755 tmpfs "$1"
cd "$1"
cp /proc/self/mounts mounts
mkdir image upper work root
if [ -d "$0" ]; then mount -o bind "$0" image
elif [ -b "$0" ]; then mount -o ro "$0" image
else mount -o ro,loop "$0" image
fi
mount -t overlay -o "lowerdir=$1/image,upperdir=$1/upper,workdir=$1/work" overlay root
cd root
if [ ! -d /run/cos ]; then
  find /etc -path '*muster*' ! -type d | while read -r at; do
    if cmp -s "$at" "/usr$at"; then continue; fi
    mkdir -p ".\${at%/*}"
    cp -a "$at" ".$at"
  done
fi
while read -r from at _; do
  case $from in /dev/*) ;; *) continue ;; esac
  case $at in / | /usr | /etc | /boot* | /sysroot* | /dev/* | /run/*) continue ;; esac
  if [ -d ".$at" ]; then mount -o bind "$at" ".$at"; fi
done <../mounts
for at in dev proc sys run; do mount -o bind "/$at" "$at"; done
exec chroot . /bin/sh -c "$2" look "$3"
`

/** A reason to reject an image. Most of these keywords are printed by CHECK_SCRIPT; FINDING_MESSAGES explains each. */
type Finding = 'toolless' | 'missing' | 'idle' | 'astray' | 'ends' | 'refuses' | 'beside' | 'older' | 'shut'

const FINDING_MESSAGES: Readonly<Record<Finding, (detail: string) => string>> = {
  toolless: (tool) =>
    `it has no ${tool}, which muster needs to identify the running OS: install ${tool} when you build the image`,
  missing: () => 'it does not contain muster: install muster under /usr when you build the image',
  idle: () => 'nothing in it starts muster: run `systemctl enable muster` when you build the image',
  astray: (program) =>
    `its muster service starts ${program}, which does not exist there: install the current muster when you build the image`,
  refuses: (key) =>
    `its muster is older, and exits because it does not know ${key}: install a newer muster, or first remove that key from the configuration`,
  older: (level) =>
    `its muster is too old for the cluster, which needs release ${OLDEST_RELEASE} or later and format level ${level}: install the current muster when you build the image`,
  shut: () => 'it cannot unlock an encrypted disk: build it with the current `muster image build`',
  beside: (detail) => detail,
  ends: (detail) => `its muster does not start: install it again when you build the image (${detail})`,
}

/** The timeout for test-running muster inside a new OS image, which can be slow on an SD card. */
const CHECK_TIMEOUT_MS = 5 * 60_000
/** The maximum number of characters of program output that an error message quotes. */
const DETAIL_LENGTH_MAX = 200

export interface StagedImageCheckOptions {
  readonly shell: Shell
  /** The mount point, on tmpfs, at which the new OS image's root file system is assembled for the check. */
  readonly mountPoint: string
  /** The cluster's format level. */
  readonly level?: number | undefined
  readonly log: WriteLog
}

/** Returns why muster could not start in the staged image. Null if it can, or if the image cannot be inspected. */
export async function stagedImageError(
  engine: Pick<SlotEngine, 'stagedRoot'>,
  { shell, mountPoint, level = BASE_FORMAT_LEVEL, log }: StagedImageCheckOptions,
): Promise<SlotError | null> {
  // A release below the base level cannot work with this one, even if the cluster has not reached that level yet.
  const formatLevel = Math.max(level, BASE_FORMAT_LEVEL)

  try {
    const root = (await engine.stagedRoot?.()) ?? null
    if (root === null) return null
    if (root.path.endsWith('.efi')) return await checkUki(root.path, shell)

    await mkdir(mountPoint, { recursive: true })
    const tool = root.tool ?? ''
    const args = ['-m', 'sh', '-c', CHROOT_SCRIPT, root.path, mountPoint, CHECK_SCRIPT, tool]
    const imageFindings = parseFindings(
      await runOrThrow(shell, 'unshare', args, { timeoutMs: CHECK_TIMEOUT_MS }),
      formatLevel,
    )
    if (imageFindings.size === 0) return null

    const runningSystemFindings = parseFindings(
      await runOrThrow(shell, 'sh', ['-c', CHECK_SCRIPT, 'look', tool], { timeoutMs: CHECK_TIMEOUT_MS }),
      formatLevel,
    )
    const newFinding = [...imageFindings].find(([finding]) => !runningSystemFindings.has(finding))
    return newFinding === undefined ? null : imageError(...newFinding, tool)
  } catch (error) {
    log('warn', 'slots.not-looked-into', { message: errorText(error) })
    return null
  }
}

/** Checks that a unified kernel image contains muster's files, because muster cannot be run inside such an image. */
async function checkUki(path: string, shell: Shell): Promise<SlotError | null> {
  const requiredFiles = { missing: 'usr/bin/muster', idle: 'usr/bin/agent-provider-muster' } as const
  const names = await namesInUki(path, Object.values(requiredFiles))
  for (const finding of ['missing', 'idle'] as const) {
    const name = requiredFiles[finding]
    if (!names.has(name) && (await shell.has(`/${name}`))) return imageError(finding, '', '')
  }
  return null
}

const imageError = (finding: Finding, detail: string, tool: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `the new OS image was rejected, because muster would be unable to check its health after the reboot: ${FINDING_MESSAGES[finding](finding === 'toolless' ? tool : detail)}`,
    'correct the image, and run `muster upgrade` again; this machine keeps running its current system',
  )

const parseFindings = (text: string, level: number): ReadonlyMap<Finding, string> =>
  new Map(
    text.split('\n').flatMap((line): readonly (readonly [Finding, string])[] => {
      const [keyword = '', ...detail] = line.trim().split(/\s+/)
      if (keyword === 'version') return canJoin(detail.join(' '), level) ? [] : [['older', String(level)]]
      if (keyword === 'config') return parseConfigFindings(detail.join(' '))
      return isFinding(keyword) ? [[keyword, detail.join(' ').slice(0, DETAIL_LENGTH_MAX)]] : []
    }),
  )

const versionSchema = z.object({ version: z.string(), level: z.number() })

/** Whether the output of `muster version --json` names a release that can run in a cluster of this format level. */
function canJoin(text: string, level: number): boolean {
  const { data } = versionSchema.safeParse(jsonOrNull(text))
  return data !== undefined && data.level >= level && !isUnsupportedRelease(data.version)
}

const isFinding = (keyword: string): keyword is Finding => Object.hasOwn(FINDING_MESSAGES, keyword)

const configCheckSchema = z.object({
  faults: z
    .array(
      z.object({
        key: z.string().nullable(),
        kind: z.string().optional(),
        message: z.string(),
        hint: z.string(),
      }),
    )
    .default([]),
})

/** Finds the errors in the output of `muster config check --json` that disqualify a new OS image. */
function parseConfigFindings(text: string): readonly (readonly [Finding, string])[] {
  // If `muster config check` printed no JSON, assume that the configuration is valid. An invalid configuration is still
  // detected later, when muster starts in the new OS image.
  const { faults: errors } = text.startsWith('{') ? configCheckSchema.parse(JSON.parse(text)) : { faults: [] }

  const errorOfKind = (errorKind: string) => errors.find(({ kind }) => kind === errorKind)

  const unknownKey = errorOfKind('unknown-key')
  const otherProvider = errorOfKind('other-provider')

  const findings: [Finding, string][] = []
  if (unknownKey !== undefined) findings.push(['refuses', `\`${unknownKey.key}\``])
  if (otherProvider !== undefined)
    findings.push(['beside', `${otherProvider.message}: ${otherProvider.hint}`])
  return findings
}
