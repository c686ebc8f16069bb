/**
 * Reads and writes GRUB's environment block: a header, name=value lines, and `#` padding. GRUB never extends the block
 * (grub: util/grub-editenv.c). Its size is 1,024 bytes, or a multiple if kairos-agent needed more.
 */
import { SlotError } from '../../slot-engine.ts'

export const ENV_BLOCK_BYTES = 1_024
/** The size limit of a GRUB environment file, in blocks of 1 KiB. Real files are far smaller. */
const BLOCKS_MAX = 32
const BLOCK_HEADER = '# GRUB Environment Block\n'
const VARIABLE_NAME = /^[A-Za-z_][A-Za-z0-9_]{0,63}$/

export type GrubEnv = ReadonlyMap<string, string>

/** Parses a GRUB environment block. A block with an invalid header yields no variables. */
export function parseEnvBlock(bytes: Uint8Array): GrubEnv {
  const text = Buffer.from(bytes).toString('latin1')
  const env = new Map<string, string>()
  if (!text.startsWith(BLOCK_HEADER)) return env

  // Match one line of GRUB's environment block, in which a backslash can escape a newline. The sticky flag (`y`) avoids
  // quadratic run time on the `#` padding at the end of the block.
  const linePattern = /((?:[^\\\n]|\\[\s\S])*)\n/y
  linePattern.lastIndex = BLOCK_HEADER.length
  for (let match = linePattern.exec(text); match !== null; match = linePattern.exec(text)) {
    const line = match[1] ?? ''
    if (line.startsWith('#')) continue
    const equalsIndex = line.indexOf('=')
    const name = line.slice(0, Math.max(0, equalsIndex))
    if (VARIABLE_NAME.test(name)) env.set(name, line.slice(equalsIndex + 1).replaceAll(/\\([\s\S])/g, '$1'))
  }

  return env
}

export function formatEnvBlock(env: GrubEnv, size = ENV_BLOCK_BYTES): Uint8Array {
  const lines = [...env].map(([name, value]) => `${name}=${value.replaceAll(/[\\\n]/g, '\\$&')}\n`)
  const text = BLOCK_HEADER + lines.join('')
  const length = Buffer.byteLength(text, 'latin1')

  const blocks = Math.ceil(Math.max(length, size) / ENV_BLOCK_BYTES)
  if (blocks > BLOCKS_MAX) {
    throw new SlotError(
      'MUSTER_E_SLOT_IO',
      `GRUB’s environment block has room for ${BLOCKS_MAX * ENV_BLOCK_BYTES} bytes, but the variables need ${length}`,
      'list the variables with `grub-editenv FILE list`, and remove unused ones with `grub-editenv FILE unset NAME`',
    )
  }

  return Buffer.from(text.padEnd(blocks * ENV_BLOCK_BYTES, '#'), 'latin1')
}

export function changeEnvBlock(
  bytes: Uint8Array,
  changes: Readonly<Record<string, string | null>>,
): Uint8Array {
  const env = new Map(parseEnvBlock(bytes))
  for (const [name, value] of Object.entries(changes)) {
    if (value === null) env.delete(name)
    else env.set(name, value)
  }
  return formatEnvBlock(env, Math.min(bytes.length, BLOCKS_MAX * ENV_BLOCK_BYTES))
}
