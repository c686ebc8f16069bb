/** Fakes the programs, files, LAN discovery and timers that disk encryption uses. run.ts redirects its imports here. */
import { randomUUID } from 'node:crypto'
import { basename, dirname } from 'node:path'
import type { RunProgramOptions } from '../../src/host/base/run-program.ts'
import { checkWrite } from './oracles.ts'
import { DISK_PATHS, type Machine, running, type Sealed, TANG } from './world.ts'

const TIMEOUT_MS = 5_000

function fail(message: string): never {
  throw new Error(message)
}

const here = (): Machine => running.getStore() ?? fail('this code runs on no machine')
const latency = (): Promise<void> => here().sleep(here().world.random.between(10, 600))

/** Makes one atomic, durable write, after which the power may fail. */
async function write(what: string, detail: string, change: () => void): Promise<string> {
  const machine = here()
  await latency()
  machine.world.log(machine.id, what, detail)
  checkWrite(machine, change)
  if (--machine.writesUntilPowerCut === 0) {
    machine.world.events.add(`power cut after ${what}`)
    machine.powerOff()
    await machine.sleep(0)
  }
  return ''
}

async function overNetwork(succeeds: () => boolean): Promise<void> {
  await latency()
  if (succeeds()) return
  await here().sleep(TIMEOUT_MS)
  fail('no response')
}

export const coalescedSleep = (ms: number, signal: AbortSignal): Promise<void> => here().sleep(ms, signal)
export const setTimeout = (ms: number): Promise<void> => here().sleep(ms)

const filesBeside = (path: string): Map<string, string> => here().directory(dirname(path))
const read = (path: string): string => filesBeside(path).get(basename(path)) ?? fail('ENOENT')
const store = (path: string, text: string): void => void filesBeside(path).set(basename(path), text)

export const existsSync = (path: string): boolean => here().directories.has(path)
export const readdirSync = (path: string): string[] => [...here().directory(path).keys()]
export const readFile = async (path: string): Promise<string> => read(path)
export const writeFile = async (path: string, text: string): Promise<void> => store(path, text)
export const copyFile = async (from: string, to: string): Promise<void> => store(to, read(from))

export const writeDurably = (path: string, text: string): Promise<string> =>
  write('key write', '', () => (here().faults.has('full-disk') ? fail('ENOSPC') : store(path, text)))

export const removeDurably = (path: string): Promise<string> =>
  write('key removal', '', () => filesBeside(path).delete(basename(path)))

export function withTempDirectory<T>(parent: string, use: (folder: string) => Promise<T>): Promise<T> {
  const folder = `${parent}/${randomUUID()}`
  return use(folder).finally(() => here().directories.delete(folder))
}

export const lanAddresses = (): never[] => []

export async function findUnlockServer(key: string): Promise<string[]> {
  await latency()
  const found = here().world.machines.filter(
    (other) => here().reaches(other.id) && other.directory(DISK_PATHS.tang).has(`${key}.exchange.jwk`),
  )
  if (found.length === 0) await here().sleep(TIMEOUT_MS)
  return found.map(({ id }) => id)
}

export async function runTool(
  program: string,
  args: readonly string[],
  options: RunProgramOptions = {},
): Promise<string> {
  const machine = here()
  const input = String(options.input)
  const [first = '', second = '', third = ''] = args
  switch (program === 'clevis' ? first : program) {
    case 'cryptsetup':
      return await cryptsetup(args.slice(1), input)
    case 'jose':
      return JSON.stringify({ passphrase: read(DISK_PATHS.passphrase) })
    case 'tangd-keygen':
      for (const part of [second, third]) store(`${first}/${part}.jwk`, JSON.stringify({ d: randomUUID() }))
      return ''
    case 'tangd':
      return JSON.stringify({ server: machine.id, payload: read(`${first}/exchange.jwk`) })
    case 'shred':
      return await write('shred', '', () => store(second, 'noise'))
    case 'curl':
      await overNetwork(() => machine.reaches(TANG))
      return JSON.stringify({ server: TANG, payload: String(machine.world.tangKey) })
    case 'encrypt': {
      const { server, payload }: { server: string; payload: string } = JSON.parse(third).adv
      return JSON.stringify({ server, secret: payload, passphrase: input } satisfies Sealed)
    }
    case 'decrypt': {
      const sealed: Sealed = JSON.parse(input)
      await overNetwork(() => machine.canDecrypt(sealed))
      return sealed.passphrase
    }
    default:
      return unsupported(program)
  }
}

function cryptsetup(args: readonly string[], input: string): string | Promise<string> {
  const { slots, tokens, faults } = here()
  const flag = (name: string): string => args[args.indexOf(name) + 1] ?? ''
  const [slot, last] = [flag('--key-slot'), args.at(-1) ?? '']
  switch (args[0] === 'token' ? args[1] : args[0]) {
    case 'luksDump':
      return JSON.stringify({ keyslots: Object.fromEntries(slots), tokens: Object.fromEntries(tokens) })
    case 'open':
      return slots.get(slot) === input ? '' : fail('wrong passphrase')
    case 'luksFormat':
      return write('luksFormat', '', () => slots.set('0', read(flag('--key-file'))))
    case 'luksAddKey':
      if (slots.has(slot) || slots.get('0') !== read(flag('--key-file'))) fail('cannot add the key slot')
      return write('luksAddKey', slot, () => slots.set(slot, input))
    case 'luksKillSlot':
      return write('luksKillSlot', last, () => slots.delete(last))
    case 'import':
      if (faults.has('full-header')) fail('no space for the token')
      return write('token import', '', () => tokens.set(Math.max(0, ...tokens.keys()) + 1, JSON.parse(input)))
    case 'remove':
      return write('token remove', '', () => tokens.delete(Number(flag('--token-id'))))
    default:
      return unsupported(`cryptsetup ${args[0]}`)
  }
}

/** Also fails the run, because the production code would treat an exception as an ordinary fault. */
function unsupported(command: string): never {
  here().world.require(false, `the simulation has no fake for ${command}`)
  return fail(command)
}
