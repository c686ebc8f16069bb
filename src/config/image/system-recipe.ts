/**
 * Reads the options for `muster image build` from a cloud-config. They are stored in the file instead of passed as
 * flags, so that every rebuild uses the same options.
 */
import { statSync } from 'node:fs'
import { dirname, relative, resolve } from 'node:path'
import * as z from 'zod'
import { ConfigError, type ConfigIssue } from '../config-error.ts'
import { readConfigFile } from '../reading/config-files.ts'
import { ConfigDocument } from '../reading/document.ts'

/** The top-level cloud-config keys that hold build options. */
export const RECIPE_KEYS: readonly string[] = ['packages', 'image']

/** The supported CPU architectures, by their Debian names. */
export const SYSTEM_ARCHITECTURES = ['amd64', 'arm64'] as const
export type SystemArchitecture = (typeof SYSTEM_ARCHITECTURES)[number]

export interface SystemRecipe {
  readonly packages: readonly string[]
  /** The absolute path of a directory that is copied over the image's root file system. */
  readonly files: string | null
  /** The target architecture, or null to use the architecture of the build host. */
  readonly arch: SystemArchitecture | null
  /** Build for virtual machines, with a smaller kernel and no firmware. */
  readonly isVirtual: boolean
  readonly mirror: string
}

const DEBIAN = 'http://deb.debian.org/debian'

/** A valid package name, as defined in Debian Policy 5.6.1. */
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

/** The expected type and an example of each key, for error messages. */
const EXPECTED_TYPES: Readonly<Record<string, readonly [string, string]>> = {
  packages: ['a list of the names of Debian packages, without versions', 'packages: [htop, restic]'],
  image: ['a map', 'image: {files: files}'],
  files: ['the path of a folder', 'files: files'],
  arch: [SYSTEM_ARCHITECTURES.join(' or '), 'arch: arm64'],
  virtual: ['true or false', 'virtual: true'],
  mirror: ['the http or https URL of a Debian mirror', `mirror: ${DEBIAN}`],
}

/** Reads the image build options from a cloud-config. Throws a ConfigError if they are invalid. */
export function readSystemRecipe(path: string): SystemRecipe {
  const errors: ConfigIssue[] = []
  const source = readConfigFile(path, false, errors)
  const document = source === null ? null : ConfigDocument.parse(source, RECIPE_KEYS, errors)
  if (document === null) throw new ConfigError(errors)
  const { data, error } = schema.safeParse(
    Object.fromEntries(RECIPE_KEYS.map((key) => [key, document.block(key, errors)])),
  )
  for (const issue of error?.issues ?? []) errors.push(...errorsOf(issue, document))
  const named = data?.image?.files
  const files = named === undefined ? null : resolve(dirname(path), named)
  if (files !== null) errors.push(...folderErrors(files, resolve(path), document))
  if (data === undefined || errors.length > 0) throw new ConfigError(errors)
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
  const [form, example] =
    EXPECTED_TYPES[String(issue.path.findLast((part) => typeof part === 'string'))] ?? []
  return [{ ...document.place(issue.path), message: `must be ${form}`, hint: `for example: \`${example}\`` }]
}

/** Directories of the image that are hidden by mounts on a running machine. */
const MOUNT_POINTS = ['usr/local', 'oem', 'tmp', 'run']

function folderErrors(folder: string, cloudConfig: string, document: ConfigDocument): ConfigIssue[] {
  const place = document.place(['image', 'files'])
  if (!isFolder(folder)) {
    const hint = 'specify a folder next to this file; its contents are copied into the image’s root directory'
    return [{ ...place, message: `${folder} is not a folder`, hint }]
  }
  if (!relative(folder, cloudConfig).startsWith('../')) {
    const message =
      'contains this cloud-config, whose token would be copied into the OS image and every upgrade'
    return [{ ...place, message, hint: 'use a separate folder, such as `files`' }]
  }
  return MOUNT_POINTS.filter((name) => isFolder(resolve(folder, name))).map((name) => ({
    ...place,
    message: `machines would not see what is in ${folder}/${name}: another file system is mounted on /${name}`,
    hint: 'move the files to another subfolder, such as usr/bin for programs or etc for settings',
  }))
}

function isFolder(path: string): boolean {
  try {
    return statSync(path).isDirectory()
  } catch {
    return false
  }
}
