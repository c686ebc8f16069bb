/**
 * The laptop of a non-root user with sudo. It is the test host with muster's package and the user's account overlaid
 * in a mount namespace.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync, chmodSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { type Session, startSession } from './session.ts'

export const USER = 'anna'
/** This script sets up the mount namespace in the laptop's directory, and keeps it alive until stdin closes. */
const SET_UP = `
mount -t overlay usr -o lowerdir=package/usr:/usr /usr
mount -t overlay etc -o lowerdir=/etc,upperdir=etc,workdir=work /etc
mount --bind home /home
id ${USER} >/dev/null 2>&1 || useradd --create-home --no-log-init --shell /bin/bash ${USER}
printf '%s\\n' '${USER} ALL=(ALL) NOPASSWD:ALL' 'Defaults !fqdn' >/etc/sudoers.d/${USER}
echo ready
exec cat`

export class Laptop implements Disposable {
  readonly #owner: ChildProcess
  readonly #transcript: string
  /** A process in the network namespace to use. Null selects the host's network, which reaches the Debian mirror. */
  pluggedInto: number | null = null

  private constructor(owner: ChildProcess, transcript: string) {
    this.#owner = owner
    this.#transcript = transcript
  }

  /**
   * @param deb muster's package
   * @param transcript the file that records all input and output
   */
  static async with(deb: string, directory: string, transcript: string): Promise<Laptop> {
    for (const name of ['etc', 'work', 'home']) mkdirSync(join(directory, name), { recursive: true })
    for (const name of ['etc', 'home']) chmodSync(join(directory, name), 0o755)
    await execa('dpkg-deb', ['-x', deb, join(directory, 'package')])
    const owner = spawn('unshare', ['--mount', 'sh', '-ec', SET_UP], {
      cwd: directory,
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    const [output] = await Promise.race([once(owner.stdout, 'data'), once(owner, 'exit')])
    if (String(output) !== 'ready\n') throw new Error('the laptop cannot be set up')
    return new Laptop(owner, transcript)
  }

  #asUser(line: string): readonly [string, ...string[]] {
    const network = this.pluggedInto === null ? [] : [`--net=/proc/${this.pluggedInto}/ns/net`]
    const asUserPrefix = ['setpriv', `--reuid=${USER}`, `--regid=${USER}`, '--init-groups', '--reset-env']
    const shell = ['bash', '-c', `cd && ${line}`]
    return ['nsenter', `--mount=/proc/${this.#owner.pid}/ns/mnt`, ...network, '--', ...asUserPrefix, ...shell]
  }

  /** Runs a script without a terminal. @returns its output @throws if it fails */
  async shell(script: string, input = ''): Promise<string> {
    const [program, ...args] = this.#asUser(script)
    return (await execa(program, args, { input })).stdout
  }

  /** Starts a command on a terminal, in the user's home directory. */
  startCommand(line: string): Session {
    const session = startSession(this.#asUser(line), 'terminal')
    void session.ended.then(() => appendFileSync(this.#transcript, `$ ${line}\n${session.text}\n`))
    return session
  }

  /** @returns what the terminal shows @throws if the command fails */
  async type(line: string): Promise<string> {
    const session = this.startCommand(line)
    const code = await session.ended
    if (code !== 0) throw new Error(`${line} ended with ${code}:\n${session.text}`)
    return session.text
  }

  [Symbol.dispose](): void {
    this.#owner.stdin?.end()
  }
}
