/** Lists the configuration keys, and generates values for them from the schema and config/reference.yaml. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseDocument } from 'yaml'
import * as z from 'zod'
import type { Random } from '../../sim/engine/random.ts'
import { musterKeys, musterSchema } from '../../src/config/merging/schema.ts'
import { keysWhere } from '../../src/core/base/setting-keys.ts'
import { FALLBACK_ARGUMENTS, FOR_KEYS, samplesFor } from './samples.ts'

/** The keys that `muster config set` can change. */
export const clusterKeys = (): string[] => keysWhere(() => true)

const OTHER_NETWORK = 'the machine would belong to another network, or to none'
const MOVED = 'the machine would lose its data or its program'

/** Keys that are passed to `muster config set` but never written to a machine's file, each with the reason. */
export const NOT_IN_FILES: Readonly<Record<string, string>> = {
  token: OTHER_NETWORK,
  token_file: OTHER_NETWORK,
  expect: OTHER_NETWORK,
  state: MOVED,
  'distribution.bin': MOVED,
  'distribution.data_dir': MOVED,
  'distribution.external_db': 'the lab has no database',
  'distribution.external_db_file': 'the lab has no database',
  socket: 'the lab asks the daemon at the usual one',
  'os.slots': 'it would run the boot tools of the computer that the lab is on',
}

export const keysForFiles = (): string[] => musterKeys().filter((key) => !(key in NOT_IN_FILES))

export const isList = (key: string): boolean => typeOf(schemaAt(key)) instanceof z.ZodArray

/** A value that the key's schema accepts. @throws if none can be made */
export const validValue = (key: string, random: Random): unknown => drawValue(key, schemaAt(key), random)

function drawValue(path: string, schema: z.core.$ZodType, random: Random): unknown {
  const type = typeOf(schema)
  const oneOf = (values: readonly unknown[]): unknown => {
    const right = values.filter((value) => z.safeParse(schema, value).success)
    if (right.length === 0)
      throw new Error(`no valid value for ${path}: add a row to lab/operator/samples.ts`)
    return random.pick(right)
  }
  const samples = samplesFor(FOR_KEYS, path)
  if (type instanceof z.ZodBoolean) return oneOf([true, false])
  if (type instanceof z.ZodLiteral) return oneOf([...type.values])
  if (type instanceof z.ZodEnum) return oneOf(type.options)
  if (type instanceof z.ZodNumber) return oneOf([type.minValue, type.maxValue, ...examplesOf(path)])
  if (type instanceof z.ZodArray) {
    const items = Array.from({ length: random.between(1, 2) }, () =>
      drawValue(`${path}[]`, type.element, random),
    )
    return [...new Set(items)]
  }
  if (samples !== null) return oneOf(samples)
  if (type instanceof z.ZodObject) {
    const fields = random.shuffled(Object.entries<z.core.$ZodType>(type.shape))
    const some = fields.slice(0, random.between(1, fields.length))
    return Object.fromEntries(
      some.map(([name, field]) => [name, drawValue(`${path}.${name}`, field, random)]),
    )
  }
  const examples = examplesOf(path)
  return oneOf(examples.length > 0 ? examples : FALLBACK_ARGUMENTS)
}

/** Returns the schema of the written value, without its preprocessing and transforms. */
function typeOf(schema: z.core.$ZodType): z.core.$ZodType {
  if (schema instanceof z.ZodOptional) return typeOf(schema.unwrap())
  if (schema instanceof z.ZodPipe) return typeOf(schema.in instanceof z.ZodTransform ? schema.out : schema.in)
  return schema
}

const schemaAt = (key: string): z.core.$ZodType =>
  key.split('.').reduce<z.core.$ZodType>((schema, name) => {
    const type = typeOf(schema)
    const inner: z.core.$ZodType | undefined = type instanceof z.ZodObject ? type.shape[name] : undefined
    if (inner === undefined) throw new Error(`the schema has no key ${key}`)
    return inner
  }, musterSchema())

/** Matches values such as 900s, 03:00 or v1.2.3. Paths, hosts and commands could affect systems outside the lab. */
const SAFE = /^([\w-]+|\d\d:\d\d|\w+\/s|v\d[\w.+]+)$/

const examplesOf = (key: string): unknown[] =>
  EXAMPLES.flatMap(([path, value]) => (path === key && SAFE.test(String(value)) ? [value] : []))

/** The example values by key, including those that are commented out. */
const EXAMPLES = readExamples(readFileSync(join(import.meta.dirname, '../../config/reference.yaml'), 'utf8'))

function readExamples(reference: string): (readonly [string, unknown])[] {
  const flat = (path: string, value: unknown): (readonly [string, unknown])[] =>
    typeof value === 'object' && value !== null
      ? Object.entries(value).flatMap(([name, inner]) => flat(`${path}.${name}`, inner))
      : [[path, value]]
  const sections: string[] = []
  return reference.split('\n').flatMap((line) => {
    const [, indent = '', comment, name, text = ''] = /^( {2,})(# )?(\w+):(.*)$/.exec(line) ?? []
    if (name === undefined) return []
    const above = sections.slice(0, indent.length / 2 - 1)
    if (comment === undefined) sections.splice(0, sections.length, ...above, name)
    const document = parseDocument(text, { logLevel: 'silent' })
    return document.errors.length > 0 ? [] : flat([...above, name].join('.'), document.toJS())
  })
}
