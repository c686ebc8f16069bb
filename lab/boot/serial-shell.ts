/** Runs commands as root on an emulated systemd machine through its third serial port. */
import { once } from 'node:events'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { until } from '../machines/until.ts'

const END = 'shell: exit code'
const UNIT = `[Unit]
DefaultDependencies=no
[Service]
ExecStart=/bin/sh -c 'exec <>/dev/ttyS2 >&0; stty raw -echo; while read -r line; do sh -c "$$line" </dev/null 2>&1; printf "\\\\n${END} %%s\\\\n" $$?; done'
`

/** Adds the serial shell's systemd unit to a root directory from which an image will be built. */
export function addSerialShell(root: string): void {
  const units = join(root, 'usr/lib/systemd/system')
  mkdirSync(join(units, 'sysinit.target.wants'), { recursive: true })
  writeFileSync(join(units, 'serial-shell.service'), UNIT)
  symlinkSync('../serial-shell.service', join(units, 'sysinit.target.wants/serial-shell.service'))
}

export class SerialShell {
  readonly #socket: string

  /** @param socket a path for QEMU to listen at */
  constructor(socket: string) {
    this.#socket = socket
  }

  /** The QEMU arguments that add the port. It gets IRQ 5, because it would otherwise share the console's IRQ. */
  get port(): readonly string[] {
    return [
      '-chardev',
      `socket,id=shell,path=${this.#socket},server=on,wait=off`,
      '-device',
      'isa-serial,chardev=shell,index=2,irq=5',
    ]
  }

  /** Polls the status rarely, because each call is expensive in an emulated machine. */
  untilStatus(
    what: string,
    holds: (status: StatusDocument) => boolean,
    timeoutMs: number,
  ): Promise<StatusDocument> {
    const poll = async () => {
      const status = JSON.parse(await this.run('muster status --json || true')) as StatusDocument
      return holds(status) && status
    }
    return until(what, poll, { timeoutMs, everyMs: 20_000 })
  }

  /** Runs a one-line command on the booted machine, and returns its output. Throws if the command fails. */
  async run(command: string): Promise<string> {
    const socket = connect(this.#socket)
    try {
      await once(socket, 'connect')
      socket.write(`${command}\n`)
      const lines: string[] = []
      for await (const line of createInterface({ input: socket })) {
        if (line === `${END} 0`) return lines.join('\n').trim()
        lines.push(line)
        if (line.startsWith(END)) break
      }
      throw new Error(`${command}: ${lines.join('\n')}`)
    } finally {
      socket.destroy()
    }
  }
}
