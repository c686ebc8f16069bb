/**
 * Runs muster's slot engine on real partitions inside the virtual machine. A test controls it over a serial line, with
 * one JSON document per line. In stepwise mode, the program reports each file operation and waits, so that the test can
 * either continue or cut the power.
 */
import { execFileSync } from 'node:child_process'
import { createReadStream, openSync, readFileSync, writeFileSync, writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { KairosEngine } from '../../src/host/os/engines/kairos/engine.ts'
import { installedSlots } from '../../src/host/os/engines/kairos/installed.ts'
import type { SlotDisk } from '../../src/host/os/engines/kairos/slot-disk.ts'
import { type GuestCommand, type GuestMessage, guestCommandSchema } from './serial.ts'

const SERIAL_PORT = '/dev/ttyS1'
const output = openSync(SERIAL_PORT, 'w')
const send = (message: GuestMessage): void => {
  writeSync(output, `${JSON.stringify(message)}\n`)
}

const installed = await installedSlots('/')
const { layout } = installed
const lines = createInterface({ input: createReadStream(SERIAL_PORT) })[Symbol.asyncIterator]()

async function nextCommand(): Promise<GuestCommand> {
  const { value, done } = await lines.next()
  if (done === true) throw new Error('the serial line has ended')
  return guestCommandSchema.parse(JSON.parse(value))
}

let isStepwise = false

/** Makes every operation wait for "go", if the test asked for that. */
function stepwise(disk: SlotDisk): SlotDisk {
  const step = async <T>(name: string, operation: () => Promise<T>): Promise<T> => {
    if (isStepwise) {
      send({ kind: 'step', name })
      const order = await nextCommand()
      if (order.verb !== 'go') throw new Error(`at a step only "go" is known, not ${order.verb}`)
    }
    return operation()
  }
  return {
    ...disk,
    write: (path, content) => step(`write ${path}`, () => disk.write(path, content)),
    remove: (path) => step(`remove ${path}`, () => disk.remove(path)),
    move: (from, to) => step(`move ${from} ${to}`, () => disk.move(from, to)),
    copy: (from, to) => step(`copy ${from} ${to}`, () => disk.copy(from, to)),
    seal: (path, as) => step(`seal ${path} ${as.label}`, () => disk.seal(path, as)),
  }
}

const options = { ...installed, disk: stepwise(installed.disk) }
const engine = new KairosEngine(options)

async function execute(order: GuestCommand): Promise<void> {
  switch (order.verb) {
    case 'status':
      return
    case 'stage':
      isStepwise = order.stepwise
      return engine.stage({ ...order.image, ref: null, path: `/usr/local/images/${order.image.version}.img` })
    case 'arm':
      isStepwise = order.stepwise
      return engine.arm(order)
    case 'confirm':
      return engine.confirm(order.attempt)
    case 'renew-config':
      isStepwise = order.stepwise
      await new KairosEngine({ ...options, grubConfig: order.grubConfig }).renewBootConfig()
      return
    case 'rollback':
      return engine.rollback(order.attempt, order.reason)
    case 'spoil':
      return corrupt(order)
    case 'reboot':
      return reboot()
    case 'go':
      throw new Error('there is no step to go on with')
  }
}

/** Damages a slot, as a user error or a failing disk would. */
function corrupt({ slot, how }: Extract<GuestCommand, { verb: 'spoil' }>): void {
  if (how === 'panics') {
    writeFileSync(`/oem/panics-${slot}`, '')
    execFileSync('sync')
    return
  }
  execFileSync('mount', ['-o', 'remount,rw', layout.state])
  if (how === 'rootless') execFileSync('tune2fs', ['-L', 'another', layout[slot]])
  else writeFileSync(layout[slot], new Uint8Array(64 * 1024), { flag: 'r+' })
  execFileSync('mount', ['-o', 'remount,ro', layout.state])
}

function reboot(): void {
  execFileSync('sync')
  execFileSync('reboot', ['-f'])
}

// On a real machine, muster-boot.service does this before the daemon starts.
if (await engine.cameUp()) reboot()
await engine.begin()
send({ kind: 'up', version: readFileSync('/version', 'utf8').trim(), status: await engine.status() })
for (;;) {
  const order = await nextCommand()
  try {
    await execute(order)
    isStepwise = false
    send({ kind: 'done', status: await engine.status() })
  } catch (error) {
    isStepwise = false
    send({ kind: 'failed', message: error instanceof Error ? (error.stack ?? error.message) : String(error) })
  }
}
