/**
 * Checks that muster will start in a staged image, to judge its trial: without it, a sick machine stays so
 * until somebody comes.
 * The new root is assembled as after the reboot, and its muster run there, without writing anything. What
 * fails in the running system too does not count: somebody may have started muster by hand.
 * Of the new muster's remarks on the configuration two count: unknown keys, which mean an earlier release,
 * and another Kairos provider. The rest may be fine after the boot: files may appear only then, and a later
 * release may refuse at a founding what it accepts from a member.
 */
import { mkdir } from 'node:fs/promises'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { FIRST_LEVEL, levelOf } from '../../../core/base/levels.ts'
import { jsonOrNull } from '../../base/files/json.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { namesInUki } from '../images/uki.ts'
import { runOrThrow, type Shell } from '../shell.ts'
import { type SlotEngine, SlotError } from '../slot-engine.ts'

/** Prints a keyword and a message per fault. */
const LOOK = `
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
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
 * The mount namespace cleans up. OSTree and others keep this machine's changes in /etc; in the Kairos layout
 * they are gone after the next boot.
 */
const LAY_OUT = `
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

type Fault = 'toolless' | 'missing' | 'idle' | 'astray' | 'ends' | 'refuses' | 'beside' | 'older' | 'shut'

const WORDS: Readonly<Record<Fault, (said: string) => string>> = {
  toolless: (tool) =>
    `it has no ${tool}, which muster needs to recognise it: install that when you build the image`,
  missing: () => 'it does not contain muster: install that below /usr when you build the image',
  idle: () => 'nothing in it starts muster: run `systemctl enable muster` when you build the image',
  astray: (program) =>
    `its service for muster starts ${program}, which does not exist there: install the current muster when you build the image`,
  refuses: (key) =>
    `its muster is older, and exits because it does not know ${key}: install a newer one, or first remove that key from the configuration`,
  older: (level) =>
    `its muster is too old for the cluster’s format level ${level}: install the current muster when you build the image`,
  shut: () => 'it cannot open an encrypted disk: build it with the current `muster image build`',
  beside: (said) => said,
  ends: (said) => `its muster does not start: install it again when you build the image (${said})`,
}

/** The first start from an image may be slow on an SD card. */
const LOOK_MS = 5 * 60_000
/** Output may be long, and the cure comes before it. */
const SAID_MAX = 200

export interface StagedImageCheckOptions {
  readonly shell: Shell
  /** In memory. */
  readonly point: string
  /** The cluster's format level. */
  readonly level?: number | undefined
  readonly log: WriteLog
}

/** Null if muster would judge the trial, or the image cannot be inspected. */
export async function stagedImageError(
  engine: Pick<SlotEngine, 'stagedRoot'>,
  { shell, point, level = FIRST_LEVEL, log }: StagedImageCheckOptions,
): Promise<SlotError | null> {
  try {
    const root = (await engine.stagedRoot?.()) ?? null
    if (root === null) return null
    if (root.path.endsWith('.efi')) return await whyUnjudgedPacked(root.path, shell)
    await mkdir(point, { recursive: true })
    const tool = root.tool ?? ''
    const layOut = ['-m', 'sh', '-c', LAY_OUT, root.path, point, LOOK, tool]
    const there = faultsIn(await runOrThrow(shell, 'unshare', layOut, { timeoutMs: LOOK_MS }), level)
    if (there.size === 0) return null
    const here = faultsIn(
      await runOrThrow(shell, 'sh', ['-c', LOOK, 'look', tool], { timeoutMs: LOOK_MS }),
      level,
    )
    const found = [...there].find(([fault]) => !here.has(fault))
    return found === undefined ? null : unjudged(...found, tool)
  } catch (error) {
    log('warn', 'slots.not-looked-into', { message: errorText(error) })
    return null
  }
}

/** muster cannot be run inside a UEFI image, but its files can be found. */
async function whyUnjudgedPacked(path: string, shell: Shell): Promise<SlotError | null> {
  const needed = { missing: 'usr/bin/muster', idle: 'usr/bin/agent-provider-muster' } as const
  const names = await namesInUki(path, Object.values(needed))
  for (const fault of ['missing', 'idle'] as const) {
    const name = needed[fault]
    if (!names.has(name) && (await shell.has(`/${name}`))) return unjudged(fault, '', '')
  }
  return null
}

const unjudged = (fault: Fault, said: string, tool: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `muster could not check the image after the reboot: ${WORDS[fault](fault === 'toolless' ? tool : said)}`,
    'this machine keeps running its current system',
  )

const faultsIn = (text: string, level: number): ReadonlyMap<Fault, string> =>
  new Map(
    text.split('\n').flatMap((line): readonly (readonly [Fault, string])[] => {
      const [word = '', ...said] = line.trim().split(/\s+/)
      if (word === 'version') return levelIn(said.join(' ')) < level ? [['older', String(level)]] : []
      if (word === 'config') return errorsOf(said.join(' '))
      return isError(word) ? [[word, said.join(' ').slice(0, SAID_MAX)]] : []
    }),
  )

/** Output of `muster version --json`. */
const levelIn = (text: string): number =>
  levelOf(z.object({ level: z.number() }).safeParse(jsonOrNull(text)).data)

const isError = (word: string): word is Fault => Object.hasOwn(WORDS, word)

const checkSchema = z.object({
  faults: z
    .array(z.object({ key: z.string().nullable(), message: z.string(), hint: z.string() }))
    .default([]),
})

/** Output of `muster config check --json`, which has the same wording in all releases. */
function errorsOf(text: string): readonly (readonly [Fault, string])[] {
  // If the output is not understood, muster's own start shows what is wrong.
  const { faults } = text.startsWith('{') ? checkSchema.parse(JSON.parse(text)) : { faults: [] }
  const unknown = faults.find(({ message }) => message === 'unknown key')
  const beside = faults.find(({ message }) => message.includes('another provider of Kairos'))
  return [
    ...(unknown === undefined ? [] : [['refuses', `\`${unknown.key}\``] as const]),
    ...(beside === undefined ? [] : [['beside', `${beside.message}: ${beside.hint}`] as const]),
  ]
}
