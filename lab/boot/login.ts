/** Logs in through a machine's third serial port. */
import { once } from 'node:events'
import { createServer, type Server, type Socket } from 'node:net'
import { stripVTControlCharacters } from 'node:util'
import { until } from '../machines/until.ts'

/** Allows for five full Debian boots on a busy host. */
const TIMEOUT_MS = 3_600_000

export class SerialLogin implements Disposable {
  /** Files for the guest, by path. On a busy host, udev takes longer than systemd waits for a serial port. */
  static readonly FILES = {
    'etc/systemd/system/getty.target.d/line.conf': '[Unit]\nWants=serial-getty@ttyS2.service\n',
    'etc/systemd/system.conf.d/slow.conf': '[Manager]\nDefaultDeviceTimeoutSec=1h\n',
  }
  /** The QEMU arguments that add the serial port. */
  readonly devices: readonly string[]
  readonly #server: Server
  #line: Socket | null = null
  #unread = ''

  private constructor(path: string) {
    this.devices = ['-serial', `unix:${path}`]
    this.#server = createServer((line) => {
      this.#line = line
      this.discardOutput()
      line.on('data', (bytes) => {
        this.#unread += bytes.toString()
      })
      // A power cut resets the connection.
      line.on('error', () => undefined)
    }).listen(path)
  }

  static async at(path: string): Promise<SerialLogin> {
    const login = new SerialLogin(path)
    await once(login.#server, 'listening')
    return login
  }

  [Symbol.dispose](): void {
    this.#line?.destroy()
    this.#server.close()
  }

  /** Discards the output of earlier boots. */
  discardOutput(): void {
    this.#unread = ''
  }

  /** Logs in and becomes root with sudo. Returns the output between `notice` and the login prompt. */
  async logIn(user: string, password: string, notice = /^/): Promise<string> {
    await this.#read(notice)
    const shown = await this.#read(/ login: /)
    this.type(user)
    await this.#read(/Password: /)
    this.type(password)
    await this.#read(/\$ $/)
    this.type('exec sudo env TERM=dumb PS1="rea"dy: sh')
    await this.#read(/ready:$/)
    return shown
  }

  /** Runs a shell command, and returns its output. */
  async run(command: string): Promise<string> {
    this.type(`echo BEG""IN; ${command}; echo "END"ED`)
    await this.#read(/BEGIN\n/)
    return (await this.#read(/ENDED\n/)).trim()
  }

  type(line: string): void {
    this.#line?.write(`${line}\n`)
  }

  /** Waits for the pattern, and returns the output before it. */
  async #read(pattern: RegExp): Promise<string> {
    const text = (): string => stripVTControlCharacters(this.#unread).replaceAll('\r', '')
    await until(String(pattern), () => pattern.test(text()), { timeoutMs: TIMEOUT_MS, describe: text })
    const { index = 0, 0: found = '' } = text().match(pattern) ?? {}
    const before = text().slice(0, index)
    this.#unread = text().slice(index + found.length)
    return before
  }
}
