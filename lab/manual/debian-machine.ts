/**
 * A lab machine that resembles a user's machine. It runs Debian with a real systemd (see boot.sh), has a user account
 * with sudo and a terminal, and supports `reboot`.
 */
import { chownSync, constants, copyFileSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { stripVTControlCharacters } from 'node:util'
import { execa } from 'execa'
import type { ExecResult, LabHost } from '../machines/host.ts'
import type { Lab } from '../machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../machines/lab-machine.ts'
import { until } from '../machines/until.ts'

const USER = 'anna'
/** The working directory of all typed commands, including root's. */
export const HOME = `/home/${USER}`

const BOOT = readFileSync(join(import.meta.dirname, 'boot.sh'), 'utf8')
const ROOT_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
/** Matches a confirmation prompt of muster or apt at the end of the output. */
const QUESTION = /\[y(?:\/\w)*\/n\] ?$/i

export interface ShellOptions {
  readonly isRoot: boolean
  readonly timeoutMs: number
}

export interface Screen {
  /** Standard output and standard error, with questions and answers. */
  readonly text: string
  readonly exitCode: number
}

export class DebianMachine {
  /** The number of completed boots. */
  boots = 0
  readonly #lab: Lab
  readonly #host: LabHost
  readonly #image: string
  /** The command prefix that enters systemd's namespaces, or null while the machine boots. */
  #enter: readonly string[] | null = null
  #isOn = false
  #bootFailure: unknown = null

  /**
   * @param host of a lab with /etc among its `ownDirectories`, unless there is an image
   * @param image a root directory to boot instead of this computer's own system
   */
  constructor(lab: Lab, host: LabHost, image = '') {
    this.#image = image
    this.#lab = lab
    this.#host = host
  }

  get name(): string {
    return this.#host.name
  }

  get address(): string {
    return this.#host.address
  }

  async switchOn(): Promise<void> {
    this.#isOn = true
    await this.#boot()
  }

  /** Call this before destroying the lab, so that the teardown is not mistaken for a reboot. */
  stayOff(): void {
    this.#isOn = false
  }

  async untilBooted(boots: number, timeoutMs: number): Promise<void> {
    await until(`boot ${boots} of ${this.name}`, () => this.boots >= boots || this.#bootFailure, {
      timeoutMs,
    })
    if (this.#bootFailure !== null) throw this.#bootFailure
  }

  /** Returns the host path of a machine's file. This does not work under /etc, /usr and /run. */
  outside(path: string): string {
    return join(this.#lab.directory, `host-${this.#host.index}/disk/root`, path)
  }

  /** Copies a file of the computer into the user's home, as scp does. */
  receive(source: string, name: string): void {
    this.#save(name, (path) => copyFileSync(source, path, constants.COPYFILE_FICLONE))
  }

  /** Saves a file in the user's home, as an editor does. */
  write(name: string, text: string): void {
    this.#save(name, (path) => writeFileSync(path, text))
  }

  /** Runs a program as root, without a terminal. */
  run(argv: readonly string[], input?: string): Promise<ExecResult> {
    return this.#host.exec([...this.#commandPrefix(), ...argv], input === undefined ? {} : { input })
  }

  /** Types a line into bash at a terminal, and answers each question with y. */
  async type(line: string, { isRoot, timeoutMs }: ShellOptions): Promise<Screen> {
    const user = isRoot ? [] : ['setpriv', '--reuid', USER, '--regid', USER, '--init-groups']
    // A terminal that `script` makes has no size.
    const session = `stty rows 100 columns 200\n${line}`
    const [file, ...args] = this.#host.access.inside([
      ...this.#commandPrefix(),
      ...['timeout', '--kill-after=2', String(timeoutMs / 1_000)],
      ...user,
      ...['env', '--chdir', HOME, `HOME=${isRoot ? '/root' : HOME}`, 'SHELL=/bin/bash', 'TERM=dumb'],
      ...['PAGER=cat', 'LANG=C.UTF-8', 'script', '--quiet', '--return', '--command', session, '/dev/null'],
    ])
    const terminal = execa(file, args, { reject: false, extendEnv: false, env: { PATH: ROOT_PATH } })
    let shown = ''
    terminal.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      shown += chunk
      if (QUESTION.test(onScreen(shown)) && onScreen(chunk) !== '') terminal.stdin.write('y\n')
    })
    const { exitCode, stderr } = await terminal
    return { text: `${onScreen(shown)}${stderr}`.trim(), exitCode: exitCode ?? -1 }
  }

  /** Reads the journal of all boots, even while the machine is off. @param filter arguments of journalctl */
  async journal(...filter: string[]): Promise<string> {
    const directory = `--directory=${this.outside('/var/log/journal')}`
    return (await execa('journalctl', [directory, '--quiet', '--all', ...filter], { maxBuffer: 1e9 })).stdout
  }

  #commandPrefix(): readonly string[] {
    if (this.#enter === null) throw new Error(`${this.name} has not booted`)
    return this.#enter
  }

  #save(name: string, make: (path: string) => void): void {
    const path = this.outside(join(HOME, name))
    const { uid, gid } = statSync(this.outside(HOME))
    mkdirSync(dirname(path), { recursive: true })
    make(path)
    chownSync(path, uid, gid)
  }

  async #boot(): Promise<void> {
    const host = this.#host
    const unshare = ['unshare', '--mount', '--pid', '--fork', '--kill-child']
    const logged = ['sh', '-c', `exec "$@" >>${DISK_PATH}/boot.log 2>&1`, 'sh']
    const init = host.spawn([
      ...logged,
      ...unshare,
      'bash',
      '-c',
      BOOT,
      'boot',
      DISK_PATH,
      SHARED_PATH,
      USER,
      this.#image,
    ])
    this.#enter = await until(
      `systemd runs on ${this.name}`,
      async () => {
        const { stdout: pid } = await host.exec(['pgrep', '--exact', '--oldest', 'systemd'])
        const enter = ['nsenter', '--target', pid, '--pid', '--mount', '--']
        const { stdout } = await host.exec([...enter, 'systemctl', 'is-active', 'basic.target'])
        return stdout === 'active' && enter
      },
      { everyMs: 500, timeoutMs: 300_000, describe: () => readFileSync(this.outside('../boot.log'), 'utf8') },
    )
    this.boots += 1
    // In a PID namespace, reboot(2) only kills the init process, so the lab must restart the machine.
    init.once('exit', () => {
      this.#enter = null
      if (this.#isOn)
        this.#powerCycle().catch((error: unknown) => {
          this.#bootFailure = error
        })
    })
  }

  async #powerCycle(): Promise<void> {
    await this.#lab.halt(this.#host)
    await this.#lab.powerOn(this.#host)
    await this.#boot()
  }
}

/** Moves the cursor to the top, for a command that draws its screen anew. */
const CURSOR_HOME = '\x1b[H'

/** Removes colours and overwritten text from terminal output. */
const onScreen = (output: string): string =>
  stripVTControlCharacters(output.split(CURSOR_HOME).at(-1) ?? '')
    .replace(/\r+\n/g, '\n')
    .replace(/^.*\r/gm, '')
