/**
 * Gives each machine its own cgroups for its kubelet, container runtime and pods. If the host does not allow new
 * cgroups, the machines run without them and cannot start a kubelet.
 */
import { randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

interface Hierarchy {
  readonly mountPoint: string
  /** Controllers of a v1 hierarchy, or its name; null for v2. */
  readonly options: string | null
  readonly parent: string
}

/**
 * Finds the cgroup hierarchies in /proc/self/mountinfo and /proc/self/cgroup. On a hybrid host, v1 has the controllers.
 * In v1, the machines' cgroups are children of this process's cgroup and share its limits. In v2, they are children of
 * the root, because a cgroup with processes cannot delegate controllers.
 */
export function hierarchiesIn(mounts: string, groups: string): readonly Hierarchy[] {
  const own = groups.split('\n').flatMap((line) => {
    const [, controllers, path] = /^\d+:([^:]+):(.*)$/.exec(line) ?? []
    return controllers === undefined || path === undefined ? [] : [{ controllers, path }]
  })
  const all = mounts.split('\n').flatMap((line): Hierarchy[] => {
    const [mount = '', fileSystem = ''] = line.split(' - ')
    const [type, , given = ''] = fileSystem.split(' ')
    const [, , , root = '/', mountPoint = ''] = mount.split(' ')
    if (type === 'cgroup2') return [{ mountPoint, options: null, parent: mountPoint }]
    const words = given.split(',')
    const group = own.find(({ controllers }) => controllers.split(',').every((word) => words.includes(word)))
    if (type !== 'cgroup' || group === undefined) return []
    const path = group.path.startsWith(root) ? group.path.slice(root.length) : ''
    return [{ mountPoint, options: group.controllers, parent: join(mountPoint, path) }]
  })
  const first = all.filter(({ options }) => options !== null)
  return first.length > 0 ? first : all.slice(0, 1)
}

export interface Limits {
  readonly cores: number
  readonly memoryBytes: number
}

export interface Cgroups {
  /** Mount commands for the machine's init, to run once it has a private /sys. It then sees only its own cgroups. */
  readonly mounts: string
  /** Runs `argv` in new groups and a new cgroup namespace, and removes the groups afterwards. */
  run(argv: readonly string[]): [string, ...string[]]
  /** Runs `argv` in the existing groups. */
  enter(argv: readonly string[]): [string, ...string[]]
  /** Gives the machine CPU priority over other machines. */
  boostCpu(): void
  /** @throws if the machine has no cgroup with the CPU or the memory controller */
  limit(limits: Limits): void
  /** Lists the machine's processes, including containers, by their PIDs on the test host. */
  processes(): number[]
  /** Resumes paused pods. With cgroup v1, not even SIGKILL ends a frozen process. */
  thaw(): void
}

export function createCgroups(): Cgroups {
  const all = usable()
  const name = `lab-${randomUUID()}`
  const groups = all.map(({ parent }) => join(parent, name))
  // In cgroup v2, only leaf cgroups can contain processes, so commands enter the `init` child.
  const entered = all.map(({ parent, options }) => join(parent, name, options === null ? 'init' : ''))
  const enter: Cgroups['enter'] = (argv) => ['sh', '-c', INTO_GROUPS, 'sh', ...entered, '--', ...argv]
  return {
    mounts: mountsOf(all),
    run: (argv) => {
      // The namespace's root is the cgroup that the process is in, so the process may enter `init` only afterwards.
      const inNamespace = ['unshare', '--cgroup', ...enter(argv)]
      return ['bash', '-c', IN_NEW_GROUPS, 'lab', ...groups, '--', ...inNamespace]
    },
    enter,
    processes: () => groups.slice(0, 1).flatMap(processesIn),
    thaw: () => groups.filter((group) => existsSync(join(group, 'freezer.state'))).forEach(thawAll),
    limit: ({ cores, memoryBytes }) => {
      const set = (file: string, value: number | string): void => {
        const path = groups.map((group) => join(group, file)).find(existsSync)
        if (path === undefined) throw new Error(`the machine has no cgroup with ${file}`)
        writeFileSync(path, String(value))
      }
      const quotaUs = cores * CPU_PERIOD_US
      if (all[0]?.options === null) {
        set('cpu.max', `${quotaUs} ${CPU_PERIOD_US}`)
        set('memory.max', memoryBytes)
      } else {
        set('cpu.cfs_period_us', CPU_PERIOD_US)
        set('cpu.cfs_quota_us', quotaUs)
        set('memory.limit_in_bytes', memoryBytes)
      }
    },
    boostCpu: () => {
      for (const group of groups)
        for (const [file, most] of SHARES)
          if (existsSync(join(group, file))) writeFileSync(join(group, file), most)
    },
  }
}

function processesIn(group: string): number[] {
  try {
    const own = readFileSync(join(group, 'cgroup.procs'), 'utf8').split('\n').filter(Boolean).map(Number)
    const below = readdirSync(group, { withFileTypes: true }).filter((entry) => entry.isDirectory())
    return [...own, ...below.flatMap(({ name }) => processesIn(join(group, name)))]
  } catch {
    // The cgroup's container has just exited.
    return []
  }
}

function thawAll(group: string): void {
  try {
    writeFileSync(join(group, 'freezer.state'), 'THAWED')
    for (const entry of readdirSync(group, { withFileTypes: true }))
      if (entry.isDirectory()) thawAll(join(group, entry.name))
  } catch {
    // The cgroup's container has just exited.
  }
}

/** A machine that has used its CPU quota stops for the rest of this period, whatever the weights inside it. */
const CPU_PERIOD_US = 20_000

/** CPU shares in v1 and v2, and their maximum. */
const SHARES = [
  ['cpu.shares', '262144'],
  ['cpu.weight', '10000'],
] as const

/** Returns all cgroup hierarchies, or an empty list if any hierarchy does not allow a new cgroup. */
function usable(): readonly Hierarchy[] {
  const all = hierarchiesIn(
    readFileSync('/proc/self/mountinfo', 'utf8'),
    readFileSync('/proc/self/cgroup', 'utf8'),
  )
  try {
    for (const { parent } of all) {
      const trial = join(parent, `lab-trial-${process.pid}`)
      mkdirSync(trial)
      rmdirSync(trial)
    }
    return all
  } catch {
    return []
  }
}

/**
 * Runs a command in new cgroups, and then removes them. In v1, a new cgroup needs a copy of its parent's cpuset. In v2,
 * the root must delegate its controllers, because systemd enables only those that its own units use. The root of a
 * container has the file `cgroup.type`, and cannot delegate while it has processes (see .ci/in-container).
 */
const IN_NEW_GROUPS = `
groups=()
while [ "$1" != -- ]; do groups+=("$1"); shift; done
shift
for group in "\${groups[@]}"; do
  parent=\${group%/*}
  mkdir "$group"
  if [ -e "$group/cgroup.controllers" ]; then
    mkdir "$group/init"
    [ -e "$parent/cgroup.type" ] || for controller in $(< "$parent/cgroup.controllers"); do
      echo "+$controller" > "$parent/cgroup.subtree_control"
    done
  elif [ -e "$group/cpuset.cpus" ]; then
    for set in cpuset.cpus cpuset.mems; do cat "$parent/$set" > "$group/$set"; done
  fi
done
( for group in "\${groups[@]}"; do echo 0 > "$group/cgroup.procs"; done; exec "$@" )
ended=$?
for try in {1..50}; do
  left=
  for group in "\${groups[@]}"; do
    [ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} + 2> /dev/null || left=1
  done
  [ -n "$left" ] || break
  sleep 0.1
done
exit $ended
`

const INTO_GROUPS = 'while [ "$1" != -- ]; do echo 0 > "$1/cgroup.procs"; shift; done; shift; exec "$@"'

function mountsOf(all: readonly Hierarchy[]): string {
  if (all.some(({ options }) => options === null)) {
    return `
mount -t cgroup2 cgroup2 /sys/fs/cgroup
for controller in $(cat /sys/fs/cgroup/cgroup.controllers); do
  echo "+$controller" > /sys/fs/cgroup/cgroup.subtree_control
done`
  }
  const mounts = all.flatMap(({ options }) => {
    if (options === null) return []
    const name = options.replace('name=', '')
    const links = name.includes(',') ? name.split(',') : []
    return [
      `mkdir /sys/fs/cgroup/${name}`,
      `mount -t cgroup -o ${options.startsWith('name=') ? `none,${options}` : options} cgroup /sys/fs/cgroup/${name}`,
      ...links.map((link) => `ln -s ${name} /sys/fs/cgroup/${link}`),
    ]
  })
  return all.length === 0 ? '' : ['mount -t tmpfs -o mode=755 cgroup /sys/fs/cgroup', ...mounts].join('\n')
}
