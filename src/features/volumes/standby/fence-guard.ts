/**
 * The guard is the shell process that opens and closes one fence. It needs neither the daemon nor Kubernetes. The daemon
 * only writes the deadline, so a daemon that hangs halfway through a step can never open a fence too late.
 *
 * Closing takes the volumes away from new containers, and kills the processes that have them:
 *
 * - It hides the directories from new pods (machine/fenced-path.ts).
 * - It covers the kubelet's bind mounts, from which the containers of existing pods restart. A cover is a bind mount of a
 *   deleted directory, which Linux refuses to mount again, so a container fails to start. The kubelet's mount stays
 *   below the cover, so the kubelet never finds an empty directory, and it unmounts both when it deletes the pod.
 */
import { statSync } from 'node:fs'
import { basename } from 'node:path'
import { type StartedProgram, startProgram } from '../../../host/base/start-program.ts'
import { FENCED_SUFFIX, RENAME_COVERED } from '../machine/fenced-path.ts'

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
/** The programs without which a guard refuses to start. */
export const GUARD_PROGRAMS: readonly string[] =
  'awk basename cat cut find grep ln mkdir mount mv readlink rm rmdir sleep umount unshare'.split(' ')

/**
 * The awk programs read mountinfo files, in which $3 is the device, $4 the mounted directory, and $5 the mount point.
 * A *source* is a volume's device and its directory on that device, such as `8:1 /storage/till`.
 */
const AWK_FUNCTIONS = String.raw`
BEGIN { split(ENVIRON["SOURCES"], sources, "\n") }
function isWithin(path, directory) { return index(path "/", directory "/") == 1 }
function isCover() { return index($4, ENVIRON["COVER_NAME"]) }
function isVolume(  i) {
  for (i in sources)
    if (isWithin($3 " " $4, sources[i]) || isWithin($3 " " $4, sources[i] "${FENCED_SUFFIX}")) return 1
  return 0
}
# Returns the pod's UID if this is one of the kubelet's mounts.
function kubeletPod(  parts) {
  if (!match($5, "/pods/[0-9a-f-]+/volume(s|-subpaths)/")) return ""
  split(substr($5, RSTART), parts, "/")
  return parts[3]
}`

/** Prints the known sources, and then any new ones. A disk may be mounted or unmounted while pods use the volume. */
const LIST_SOURCES = String.raw`
BEGIN {
  split(ENVIRON["ESCAPED_PATHS"], paths, "\n")
  for (i = 1; i in sources; i++) { print sources[i]; known[sources[i]] = 1 }
}
{
  sub("/$", "", $4); sub("/$", "", $5)
  for (i in paths) {
    source = $3 " " $4 substr(paths[i], length($5) + 1)
    if (isWithin(paths[i], $5) && !known[source]++) print source
  }
}`

/**
 * Prints the kubelet's mount points in the state `wanted`, as formats for printf, which decodes their octal escapes:
 * `exposed` or `covered` for a volume, `outdated` for a covered directory that was set aside, and `orphaned` for a cover
 * with nothing below it.
 */
const LIST_MOUNTS = `
kubeletPod() != "" { if (isCover()) covers[$5] = 1; else mounts[$5] = isVolume() }
END {
  for (point in mounts) if (mounts[point]) states[point] = "exposed"
  for (point in covers) states[point] = !(point in mounts) ? "orphaned" : mounts[point] ? "covered" : "outdated"
  for (point in states) if (states[point] ~ wanted) { gsub("%", "%%", point); print point }
}`

/**
 * Prints the PIDs that have a volume or its cover. Each input line starts with /proc/PID/mountinfo. A kubelet's mount
 * counts only in its own pod, where runc is about to give it to a container. Monitoring and CSI pods see all of them.
 */
const LIST_USERS = `
function isInPod(pid, uid,  file, line, found) {
  file = "/proc/" pid "/cgroup"; gsub("-", ".", uid)
  while ((getline line <file) > 0) if (line ~ ("pod" uid)) found = 1
  close(file)
  return found
}
isVolume() || isCover() {
  split($1, name, "/"); pid = name[3]; uid = kubeletPod()
  if ((uid == "" || isInPod(pid, uid)) && !printed[pid]++) print pid
}`

const SCRIPT = `
IFS='
'
set -f
export SOURCES=
# Calls a function for each of the other arguments, and fails if any call does.
for_each() {
  action=$1 status=0; shift
  for item; do "$action" "$item" || status=1; done
  return $status
}
mounts() { awk -v wanted="$1" "$LIST_MOUNTS" /proc/$$/mountinfo; }
update_sources() {
  found=$(awk "$LIST_SOURCES" /proc/$$/mountinfo) || return
  [ "$found" = "$SOURCES" ] || { SOURCES=$found state=; }
}

rename() { mv -T "$1" "$2" || unshare -m sh -c "$RENAME_COVERED" rename "$1" "$2"; }
hide() {
  [ ! -d "$1" ] || [ -L "$1" ] || [ -e "$1$SUFFIX" ] || rename "$1" "$1$SUFFIX" || return
  [ -e "$1$SUFFIX" ] && [ ! -L "$1" ] || return 0
  # The kubelet may have created a hostPath directory since the rename.
  [ ! -d "$1" ] || rmdir "$1"
  ln -sT "$(basename "$1")" "$1"
}
reveal() {
  [ ! -L "$1" ] || [ "$(readlink "$1")" != "$(basename "$1")" ] || rm "$1"
  [ ! -e "$1$SUFFIX" ] || rename "$1$SUFFIX" "$1"
}

cover() {
  # Only the kubelet removes a cover from a closed fence, as its first step in deleting the pod.
  case $covered in *"$IFS$1$IFS"*) return 0 ;; esac
  point=$(printf "$1")
  if [ -d "$point" ]; then mkdir "$RUN/cover"; else true >"$RUN/cover"; fi
  # The cover of a shared mount would propagate to the volume's own directory.
  mount --make-slave "$point" && mount --bind "$RUN/cover" "$point"; failed=$?
  rm -rf "$RUN/cover" && [ $failed = 0 ] && covered=$covered$IFS$1$IFS
}
cover_mounts() { points=$(mounts exposed) && for_each cover $points; }
uncover() {
  point=$(printf "$1")
  # Unmount through a descriptor, so that this cannot hit the kubelet's mount if the cover has just been removed.
  { case $(readlink /proc/self/fd/3) in *' (deleted)') umount -l /proc/self/fd/3 ;; esac; } 3<"$point" || return
  mount --make-shared "$point" || true
}
# If the kubelet's directory is a bind mount, as on Kairos, each mount has a second path. The kubelet leaves the cover
# there, and cannot delete the pod's directory until that cover is gone.
remove_orphans() { for_each uncover $(mounts orphaned); }

# Fails if any process had a volume.
kill_users() {
  files=$(find "$CGROUPS" -path '*pod${'[0-9a-f]'.repeat(8)}*' -name cgroup.procs -exec cat {} + |
    awk '{ print "/proc/" $1 "/mountinfo" }')
  users=$(grep -H . /dev/null $files | awk "$LIST_USERS") || return
  for pid in $users; do
    kill -KILL "$pid"
    # With cgroup v1, a paused process ends only once it has left its frozen cgroup. It runs none of its own code.
    [ ! -e "$CGROUPS/tasks" ] || echo "$pid" >"$CGROUPS/cgroup.procs"
  done
  [ -z "$users" ]
}

# The guard of 0.10.0 froze pods, and marked them with a child cgroup. A pod that it has evicted has a second marker.
thaw_marked_pods() {
  for marker in $(find "$CGROUPS" -type d -name "muster-fence-of-$ID" -prune); do
    [ -e "$marker/../muster-fence-evicted" ] || echo 0 >"$marker/../cgroup.freeze" || echo THAWED >"$marker/../freezer.state"
    rmdir "$marker"
  done
}

reached() { [ "$state" = "$1" ] || { state=$1; thaw_marked_pods; echo $$ >"$RUN/${GUARD_FILES.ready}"; }; }
open_fence() {
  [ "$state" = open ] || state= covered=
  for_each reveal $PATHS && [ "$state" != open ] || return
  points=$(mounts 'covered|orphaned') && for_each uncover $points && reached open
}
close_fence() {
  # Kill first, because the other steps can wait for a stalled disk. The second round finds what started meanwhile.
  [ "$state" = closed ] || { state=; kill_users; cover_mounts; }
  failures=
  for_each hide $PATHS || failures=1
  cover_mounts || failures=1
  kill_users && [ -z "$failures" ] && reached closed
}

for tool in ${GUARD_PROGRAMS.join(' ')}; do
  command -v $tool >/dev/null || exit
done
# Meet the deadline on an overloaded machine too.
renice -n -15 -p $$
# Exit on a signal, because ignoring it would delay a shutdown.
trap 'trap "" HUP INT TERM; rm -rf "$RUN/cover"; update_sources; close_fence; exit' HUP INT TERM
# Leave the daemon's cgroup, which the init system may kill or freeze as a whole.
for group in . ../systemd ../unified ../openrc; do
  [ ! -e "$CGROUPS/$group/cgroup.procs" ] || echo $$ >"$CGROUPS/$group/cgroup.procs"
done
echo "$$ $(cut -d ' ' -f 22 /proc/$$/stat)" >"$RUN/$$" && mv "$RUN/$$" "$RUN/${GUARD_FILES.identity}" || exit
[ -z "$PREDECESSOR" ] || kill -KILL "-$PREDECESSOR"
# The predecessor may have mounted a cover without deleting it yet.
rm -rf "$RUN/cover"

while :; do
  # If two guards started at once, the one that recorded its identity last remains.
  if IFS=' ' read -r owner _ <"$RUN/${GUARD_FILES.identity}" && [ "$owner" != $$ ]; then exit; fi
  update_sources
  # Only a release deletes both files. A disk error or a cleared /run alone must not open the fence.
  [ -e "$RUN" ] || [ -e "$STORED" ] || break
  # Read the time first, so that a deadline that was extended in time never counts as passed.
  IFS='. ' read -r seconds hundredths _ </proc/uptime
  deadline=0; read -r deadline <"$RUN/${GUARD_FILES.deadline}"
  [ "$deadline" != ${RELEASED} ] || break
  left=$((deadline - seconds * 100 - 1$hundredths + 100))
  if [ $left -le 0 ]; then
    # Closing is repeated for a disk that is mounted later.
    close_fence; remove_orphans; sleep 1
  else
    open_fence
    # Sleep briefly, because the time in which the machine is suspended does not count for sleep.
    [ $left -le 150 ] || left=150
    sleep "$((left / 100)).$((left / 10 % 10))$((left % 10))"
  fi
done

trap - HUP INT TERM
open_fence
while [ -n "$(mounts 'outdated|orphaned')" ]; do remove_orphans; sleep 1; done`

export interface GuardOptions {
  readonly id: string
  /** The volumes' paths, without symlinks. */
  readonly paths: readonly string[]
  readonly cgroups: string
  readonly runDirectory: string
  /** The file on disk that lists the paths. */
  readonly storedFile: string
  /** The PID of the guard that the new one replaces. The new guard kills it, so that a guard runs at all times. */
  readonly predecessor: number | null
}

export function startGuard(options: GuardOptions): StartedProgram {
  // The command line names neither muster nor a path, so that `pkill -f muster` does not match the guard.
  const shell = ['-c', 'eval "$SCRIPT"', 'volume-fence']
  const [program, args] = isSandboxed() ? ['nsenter', ['-t', '1', '-m', 'sh', ...shell]] : ['sh', shell]
  const guard = startProgram(program, args, {
    detached: true,
    cwd: '/',
    stdio: ['ignore', 'ignore', 'ignore'],
    env: {
      PATH: process.env.PATH,
      LC_ALL: 'C',
      SCRIPT,
      RENAME_COVERED,
      LIST_SOURCES: AWK_FUNCTIONS + LIST_SOURCES,
      LIST_MOUNTS: AWK_FUNCTIONS + LIST_MOUNTS,
      LIST_USERS: AWK_FUNCTIONS + LIST_USERS,
      ID: options.id,
      PATHS: options.paths.join('\n'),
      ESCAPED_PATHS: options.paths.map(escapeAsInMountInfo).join('\n'),
      SUFFIX: FENCED_SUFFIX,
      COVER_NAME: `/${basename(options.runDirectory)}/cover`,
      CGROUPS: options.cgroups,
      RUN: options.runDirectory,
      STORED: options.storedFile,
      PREDECESSOR: String(options.predecessor ?? ''),
    },
  })
  guard.unref()
  return guard
}

/**
 * Whether systemd runs this machine, and muster has its own mount namespace, as a drop-in with `PrivateTmp` would cause.
 * The kubelet is then in systemd's namespace, where it would not see muster's mounts.
 */
function isSandboxed(): boolean {
  try {
    return (
      isSameFile('/run/systemd/system', '/proc/1/root/run/systemd/system') &&
      !isSameFile('/proc/self/ns/mnt', '/proc/1/ns/mnt')
    )
  } catch {
    // Either there is no systemd, or PID 1 is outside of this machine.
    return false
  }
}

function isSameFile(path: string, otherPath: string): boolean {
  const [file, other] = [statSync(path), statSync(otherPath)]
  return file.dev === other.dev && file.ino === other.ino
}

const escapeAsInMountInfo = (path: string): string =>
  path.replaceAll(/[ \t\\]/g, (char) => `\\${char.charCodeAt(0).toString(8).padStart(3, '0')}`)
