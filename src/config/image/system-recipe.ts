/**
 * What a cloud-config says about the system that `muster image build` makes. It is in that file and not in flags, so
 * that next month's build leaves nothing out.
 */
import { statSync } from 'node:fs'
import { dirname, relative, resolve } from 'node:path'
import * as z from 'zod'
import { ConfigError, type ConfigIssue } from '../config-error.ts'
import { readConfigFile } from '../reading/config-files.ts'
import { ConfigDocument } from '../reading/document.ts'

/** The top-level keys. */
export const RECIPE_KEYS: readonly string[] = ['packages', 'image']

/** In Debian's words. */
export const SYSTEM_ARCHITECTURES = ['amd64', 'arm64'] as const
export type SystemArchitecture = (typeof SYSTEM_ARCHITECTURES)[number]

export interface SystemRecipe {
  readonly packages: readonly string[]
  /** An absolute path: the folder that is copied over the root. */
  readonly files: string | null
  /** Null: that of the computer that builds. */
  readonly arch: SystemArchitecture | null
  /** A smaller kernel, and no firmware. */
  readonly isVirtual: boolean
  readonly mirror: string
}

const DEBIAN = 'http://deb.debian.org/debian'

/** Debian Policy 5.6.1. */
const packageName = z.string().regex(/^[a-z0-9][a-z0-9+.-]{1,99}$/)

const image = z.strictObject({
  files: z.string().min(1).optional(),
  arch: z.enum(SYSTEM_ARCHITECTURES).optional(),
  virtual: z.boolean().optional(),
  mirror: z
    .string()
    .regex(/^https?:\/\/[^\s?#]+$/)
    .optional(),
})

const schema = z.object({ packages: z.array(packageName).nullish(), image: image.nullish() })

/** What each key must be, and an example. */
const FORMS: Readonly<Record<string, readonly [string, string]>> = {
  packages: ['a list of the names of Debian packages, without versions', 'packages: [htop, restic]'],
  image: ['a map', 'image: {files: files}'],
  files: ['the path of a folder', 'files: files'],
  arch: [SYSTEM_ARCHITECTURES.join(' or '), 'arch: arm64'],
  virtual: ['true or false', 'virtual: true'],
  mirror: ['the http or https address of a mirror of Debian', `mirror: ${DEBIAN}`],
}

/** @throws ConfigError */
export function readSystemRecipe(path: string): SystemRecipe {
  const faults: ConfigIssue[] = []
  const source = readConfigFile(path, false, faults)
  const document = source === null ? null : ConfigDocument.parse(source, RECIPE_KEYS, faults)
  if (document === null) throw new ConfigError(faults)
  const { data, error } = schema.safeParse(
    Object.fromEntries(RECIPE_KEYS.map((key) => [key, document.block(key, faults)])),
  )
  for (const issue of error?.issues ?? []) faults.push(...errorsOf(issue, document))
  const named = data?.image?.files
  const files = named === undefined ? null : resolve(dirname(path), named)
  if (files !== null) faults.push(...folderErrors(files, resolve(path), document))
  if (data === undefined || faults.length > 0) throw new ConfigError(faults)
  return {
    packages: data.packages ?? [],
    files,
    arch: data.image?.arch ?? null,
    isVirtual: data.image?.virtual ?? false,
    mirror: data.image?.mirror?.replace(/\/+$/, '') ?? DEBIAN,
  }
}

function errorsOf(issue: z.core.$ZodIssue, document: ConfigDocument): ConfigIssue[] {
  if (issue.code === 'unrecognized_keys') {
    const hint = `the keys here are ${Object.keys(image.shape).join(', ')}`
    return issue.keys.map((key) => ({ ...document.place(['image', key]), message: 'unknown key', hint }))
  }
  const [form, example] = FORMS[String(issue.path.findLast((part) => typeof part === 'string'))] ?? []
  return [
    { ...document.place(issue.path), message: `must be ${form}`, hint: `write, for example, \`${example}\`` },
  ]
}

/** The machine's own partitions are mounted there. */
const COVERED = ['usr/local', 'oem', 'tmp', 'run']

function folderErrors(folder: string, cloudConfig: string, document: ConfigDocument): ConfigIssue[] {
  const place = document.place(['image', 'files'])
  if (!isFolder(folder)) {
    const hint = 'name a folder beside this file: its usr/bin/x becomes /usr/bin/x'
    return [{ ...place, message: `${folder} is not a folder`, hint }]
  }
  if (!relative(folder, cloudConfig).startsWith('../')) {
    const message = 'has this file in it, whose token would get into the system and into every upgrade'
    return [{ ...place, message, hint: 'name a folder of its own, such as `files`' }]
  }
  return COVERED.filter((name) => isFolder(resolve(folder, name))).map((name) => ({
    ...place,
    message: `machines would not see what is in ${folder}/${name}: they mount something else on /${name}`,
    hint: 'put programs into usr/bin, and settings into etc',
  }))
}

function isFolder(path: string): boolean {
  try {
    return statSync(path).isDirectory()
  } catch {
    return false
  }
}
