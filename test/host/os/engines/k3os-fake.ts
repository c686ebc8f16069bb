/** A fake of k3OS (rancher/k3os: pkg/cli/upgrade, pkg/system/component.go). */
import { dirname } from 'node:path'
import { K3osTool } from '../../../../src/host/os/engines/k3os.ts'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import { FakeOs, failedWith, type ToolFake } from './fake.ts'
import {
  COMPONENTS,
  type Component,
  type K3osMachine,
  RELEASES,
  releaseTarget,
  SYSTEM,
  selectedComponents,
} from './k3os-cases.ts'

const FLAGS: Readonly<Record<Component, readonly string[]>> = {
  k3os: ['--k3os', '--rootfs'],
  k3s: ['--k3s', '--rootfs'],
  kernel: ['--kernel'],
}

const currentOf = (component: string): string => `${SYSTEM}/${component}/current`

export class K3osFake extends FakeOs implements K3osMachine {
  readonly #links = new Map(
    Object.entries(RELEASES.v1 ?? {}).map(([name, version]) => [currentOf(name), version]),
  )
  readonly #directories = new Set<string>()
  #isConnected = true

  constructor() {
    super()
    this.start()
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    k3os: () => `k3os version ${this.#links.get(currentOf('k3os'))}\n`,
    k3s: ([, subcommand, ...args]) => {
      if (subcommand === 'containers') return failedWith('not found')
      if (subcommand === 'images') return this.#isConnected ? '' : failedWith('network is unreachable')
      const release = /k3os:(\S+)/.exec(args.join(' '))?.[1] ?? ''
      const chosen = COMPONENTS.filter((component) => FLAGS[component].some((flag) => args.includes(flag)))
      const log = chosen.map((component) => this.#copy(component, RELEASES[release]?.[component] ?? release))
      return { stderr: log.join('') }
    },
    readlink: ([path = '']) => (this.#links.has(path) ? `${this.#links.get(path)}\n` : failedWith('')),
    rm: ([, path = '']) => {
      this.#directories.delete(path)
      return ''
    },
    mount: () => '',
    sync: () => '',
    ln: ([, target = '', path = '']) => {
      this.#links.set(path, target)
      return ''
    },
    mv: ([, from = '', to = '']) => {
      this.#links.set(to, this.#links.get(from) ?? '')
      this.#links.delete(from)
      return ''
    },
  }

  target(version: Version): StageTarget {
    return releaseTarget(version)
  }

  async breakCopy(component: Component): Promise<void> {
    this.#links.set(`${currentOf(component)}.tmp`, 'v2')
  }

  async disconnect(): Promise<StageTarget> {
    this.#isConnected = false
    return releaseTarget('v2')
  }

  async settings(): Promise<string> {
    return JSON.stringify(await selectedComponents(this.shell))
  }

  protected start(): string {
    const release = this.#links.get(currentOf('k3os')) ?? ''
    this.files.set('/etc/os-release', `VERSION="k3OS ${release}"\nID=k3os\nVERSION_ID="${release}"\n`)
    return release
  }

  protected tool(shell: Shell): SlotTool {
    return new K3osTool(shell, dirname(this.record))
  }

  /** Installs one component, and returns the log. A failure does not change the exit code. */
  #copy(component: Component, version: string): string {
    const current = currentOf(component)
    const before = this.#links.get(current) ?? ''
    if (before === version) return `level=info msg="skipping \\"${component}\\""\n`
    if (this.#links.has(`${current}.tmp`))
      return `level=error msg="symlink ${version} ${current}.tmp: file exists"\n`

    // k3os renames an existing copy of the version, and never deletes it.
    const directory = `${SYSTEM}/${component}/${version}`
    if (this.#directories.has(`${directory}.old`))
      return `level=error msg="rename ${directory}: file exists"\n`
    this.#directories.add(this.#directories.has(directory) ? `${directory}.old` : directory)
    this.#links.set(`${SYSTEM}/${component}/previous`, before)
    this.#links.set(current, version)
    return ''
  }
}
