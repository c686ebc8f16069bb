/**
 * The guard is the shell process that opens and closes one fence. It needs neither the daemon nor Kubernetes. The daemon
 * only writes the deadline, so a daemon that hangs halfway through a step can never open a fence too late.
 *
 * Closing freezes the cgroups of the pods that mount the volumes. No container can start in a frozen pod.
 * Closing also hides the directories from new pods (machine/fenced-path.ts).
 */
import { readFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { findMount, parseMountInfo } from '../../../host/base/files/mounts.ts'
import { type StartedProgram, startProgram } from '../../../host/base/start-program.ts'
import { FENCED_SUFFIX } from '../machine/fenced-path.ts'
import { FENCE_MARKER_PREFIX } from '../machine/pause.ts'

/** The files in a guard's run directory. */
export const GUARD_FILES = {
  /** The deadline in centiseconds of /proc/uptime, or RELEASED. Only the daemon writes it. */
  deadline: 'deadline',
  /** The guard's `processIdentity`. */
  identity: 'identity',
  /** The guard's PID, written once it has completely opened or closed the fence. */
  ready: 'ready',
} as const
export const RELEASED = 'released'
/** Marks a pod whose volume was set aside. No fence thaws it. */
export const EVICTED_MARKER = `${FENCE_MARKER_PREFIX}evicted`
export const markerOf = (id: string): string => `${FENCE_MARKER_PREFIX}of-${id}`

const SCRIPT = String.raw`
IFS='
'
# Calls a function for each line of a text, and fails if any call does.
for_lines() {
  action=$1 status=0
  set -f; set -- $2; set +f
  for line; do "$action" "$line" || status=1; done
  return $status
}
cgroups_named() { find "$CGROUPS" -type d -name "$1" -prune; }

hide() {
  [ ! -d "$1" ] || [ -e "$1$SUFFIX" ] || mv "$1" "$1$SUFFIX" || return
  [ -e "$1$SUFFIX" ] && [ ! -L "$1" ] || return 0
  # The kubelet may have created a hostPath directory since the rename.
  [ ! -d "$1" ] || rmdir "$1"
  ln -sT "$(basename "$1")" "$1"
}
reveal() {
  [ ! -L "$1" ] || [ -e "$1" ] || rm "$1"
  [ ! -e "$1$SUFFIX" ] || mv -T "$1$SUFFIX" "$1"
}

# A mount in the kubelet's directory belongs to the pod that it names, which may have no container at the moment. Any
# other mount belongs to the pod of the process that has it.
pod_uids() {
  files=$(find "$CGROUPS" -path '*pod*' -name cgroup.procs -exec cat {} + | sed 's#.*#/proc/&/mountinfo#')
  mounts=$(grep -HE "$MOUNTS" /proc/$$/mountinfo $files)
  kubelet='/pods/[^/]+/volume(s|-subpaths)/'
  {
    printf '%s\n' "$mounts" | grep -oE "$kubelet"
    cat /dev/null $(printf '%s\n' "$mounts" | grep -vE "$kubelet" | sed 's/mountinfo:.*/cgroup/')
  } | sed -nE 's#.*pod(s/)?([0-9a-f_-]{32,36}).*#\2#p' | tr _- '??' | sort -u
}
set_freezer() {
  if [ -e "$1/freezer.state" ]; then echo "$2" >"$1/freezer.state"; else echo "$3" >"$1/cgroup.freeze"; fi
}
mark_uid() { for pod in $(cgroups_named "*pod$1*"); do [ -d "$pod/$MARKER" ] || mkdir "$pod/$MARKER"; done; }
freeze_pods() {
  for_lines mark_uid "$(pod_uids)"
  for marker in $(cgroups_named "$MARKER"); do set_freezer "$(dirname "$marker")" FROZEN 1; done
}
thaw_unless_held() {
  for other in "$1/$PREFIX"*; do [ "$other" = "$1/$MARKER" ] || [ ! -e "$other" ] || return 0; done
  set_freezer "$1" THAWED 0
}
thaw_pods() {
  for marker in $(cgroups_named "$MARKER"); do
    # The first thaw counts if this guard is replaced now, and the second if another fence of the pod opens now.
    pod=$(dirname "$marker"); thaw_unless_held "$pod"; rmdir "$marker"; thaw_unless_held "$pod"
  done
}

reap() {
  for marker in $(cgroups_named "$1"); do
    for pid in $(find "$(dirname "$marker")" -name cgroup.procs -exec cat {} +); do
      # Make a container's start fail. While runc hangs, the kubelet does not even delete the pod.
      command=; read -r command <"/proc/$pid/cmdline"
      case $command in *runcinit | *runc--root*) kill -KILL "$pid" ;; esac
      # With cgroup v1, SIGKILL does not end a frozen process. Once moved out, it exits without running its own code.
      if [ -e "$marker/freezer.state" ] && grep -qE '^ShdPnd:.*[13579bdf]..$' "/proc/$pid/status"; then
        echo "$pid" >"$CGROUPS/cgroup.procs"
      fi
    done
  done
}

reached() { [ "$state" = "$1" ] || { state=$1; echo $$ >"$RUN/${GUARD_FILES.ready}"; }; }
open_fence() { [ "$state" = open ] || { state=; for_lines reveal "$PATHS" && thaw_pods && reached open; }; }
close_fence() {
  # Freeze first, because a rename can wait for a stalled disk. The second pass finds pods that started meanwhile.
  [ "$state" = closed ] || { state=; freeze_pods; }
  for_lines hide "$PATHS"; hidden=$?
  freeze_pods
  [ $hidden != 0 ] || reached closed
}

for tool in basename cat cut dirname find grep ln mkdir mv rm rmdir sed sleep sort tr; do
  command -v $tool >/dev/null || exit
done
# Meet the deadline on an overloaded machine too.
renice -n -15 -p $$
# Exit on a signal, because ignoring it would delay a shutdown.
trap 'trap "" HUP INT TERM; close_fence; exit' HUP INT TERM
# Leave the daemon's cgroup, which the init system may kill or freeze as a whole.
for group in . ../systemd ../unified ../openrc; do
  [ ! -e "$CGROUPS/$group/cgroup.procs" ] || echo $$ >"$CGROUPS/$group/cgroup.procs"
done
echo "$$ $(cut -d ' ' -f 22 /proc/$$/stat)" >"$RUN/$$" && mv "$RUN/$$" "$RUN/${GUARD_FILES.identity}" || exit
[ -z "$PREDECESSOR" ] || kill -KILL "-$PREDECESSOR"
for_lines reveal "$FORMER_PATHS"

while :; do
  # If two guards started at once, the one that recorded its identity last remains.
  if IFS=' ' read -r owner _ <"$RUN/${GUARD_FILES.identity}" && [ "$owner" != $$ ]; then exit; fi
  # Only a release deletes both files. A disk error or a cleared /run alone must not open the fence.
  [ -e "$RUN" ] || [ -e "$STORED" ] || break
  # Read the time first, so that a deadline that was extended in time never counts as passed.
  IFS='. ' read -r seconds hundredths _ </proc/uptime
  deadline=0; read -r deadline <"$RUN/${GUARD_FILES.deadline}"
  [ "$deadline" != ${RELEASED} ] || break
  left=$((deadline - seconds * 100 - 1$hundredths + 100))
  if [ $left -le 0 ]; then
    close_fence; reap "$MARKER"; sleep 1
  else
    open_fence
    # Sleep briefly, because the time in which the machine is suspended does not count for sleep.
    [ $left -le 150 ] || left=150
    sleep "$((left / 100)).$((left / 10 % 10))$((left % 10))"
  fi
done

trap - HUP INT TERM
open_fence
while [ -n "$(cgroups_named ${EVICTED_MARKER})" ]; do reap ${EVICTED_MARKER}; sleep 1; done`

export interface GuardOptions {
  readonly id: string
  /** The volumes' paths, without symlinks. */
  readonly paths: readonly string[]
  /** The paths that the previous guard may have hidden, and that are no longer fenced. */
  readonly formerPaths: readonly string[]
  readonly cgroups: string
  readonly runDirectory: string
  /** The file on disk that lists the paths. */
  readonly storedFile: string
  /** The PID of the guard that the new one replaces. The new guard kills it, so that a guard runs at all times. */
  readonly predecessor: number | null
}

export function startGuard(options: GuardOptions): StartedProgram {
  // The command line names neither muster nor a path, so that `pkill -f muster` does not match the guard.
  const guard = startProgram('sh', ['-c', 'eval "$SCRIPT"', 'volume-fence'], {
    detached: true,
    cwd: '/',
    stdio: ['ignore', 'ignore', 'ignore'],
    env: {
      PATH: process.env.PATH,
      LC_ALL: 'C',
      SCRIPT,
      PATHS: options.paths.join('\n'),
      FORMER_PATHS: options.formerPaths.join('\n'),
      SUFFIX: FENCED_SUFFIX,
      MOUNTS: mountPattern(options.paths),
      CGROUPS: options.cgroups,
      PREFIX: FENCE_MARKER_PREFIX,
      MARKER: markerOf(options.id),
      RUN: options.runDirectory,
      STORED: options.storedFile,
      PREDECESSOR: String(options.predecessor ?? ''),
    },
  })
  guard.unref()
  return guard
}

/** Returns an extended regular expression for the lines of a mountinfo file that mount a volume or a part of it. */
function mountPattern(paths: readonly string[]): string {
  const mounts = parseMountInfo(readFileSync('/proc/self/mountinfo', 'utf8'))
  const sources = paths.map((path) => {
    const disk = findMount(mounts, path)
    if (disk === null) throw new Error(`cannot find the file system that contains ${path}`)
    const root = join(disk.root, relative(disk.mountPoint, path))
    const encoded = root.replaceAll(
      /[ \t\\]/g,
      (char) => `\\${char.charCodeAt(0).toString(8).padStart(3, '0')}`,
    )
    return `${disk.device} ${escapePattern(encoded)}`
  })
  return `^[0-9]+ [0-9]+ (${sources.join('|')})(${escapePattern(FENCED_SUFFIX)})?[ /]`
}

const escapePattern = (text: string): string => text.replaceAll(/[\\^$.*+?()[{|]/g, '\\$&')
