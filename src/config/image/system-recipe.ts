/**
 * Reads the options for `muster image build` from a cloud-config. They are stored in the file instead of passed as
 * flags, so that every rebuild uses the same options.
 */
import { existsSync, statSync } from 'node:fs'
import { dirname, relative, resolve } from 'node:path'
import * as z from 'zod'
import {
  type BootSettings,
  kernelArgumentsSchema,
  persistentDirectorySchema,
} from '../../host/os/images/boot-settings.ts'
import { parseReference } from '../../host/os/images/registry/reference.ts'
import { ConfigError, type ConfigIssue } from '../config-error.ts'
import { readConfigFile } from '../reading/config-files.ts'
import { ConfigDocument } from '../reading/document.ts'

/** The top-level cloud-config keys that hold build options. The last two are Kairos' keys. */
export const RECIPE_KEYS: readonly string[] = ['packages', 'image', 'install', 'grub_options']

/** The supported CPU architectures, by their Debian names. */
export const SYSTEM_ARCHITECTURES = ['amd64', 'arm64'] as const
export type SystemArchitecture = (typeof SYSTEM_ARCHITECTURES)[number]

export interface SystemRecipe {
  /** The owner's system, as a `docker://` reference or an absolute path. If null, muster builds Debian. */
  readonly from: string | null
  readonly boot: BootSettings
  readonly warnings: readonly ConfigIssue[]
  readonly packages: readonly string[]
  /** The absolute path of a directory that is copied over the image's root file system. */
  readonly files: string | null
  /** The target architecture, or null to use the architecture of the build host. */
  readonly arch: SystemArchitecture | null
  /** Build for virtual machines, with a smaller kernel and no firmware. */
  readonly isVirtual: boolean
  readonly mirror: string
}

const DEFAULT_DEBIAN_MIRROR = 'http://deb.debian.org/debian'

/** A valid package name, as defined in Debian Policy 5.6.1. */
const packageNameSchema = z.string().regex(/^[a-z0-9][a-z0-9+.-]{1,99}$/)

const directoriesSchema = z.array(persistentDirectorySchema).max(100).nullish()

const imageSchema = z.strictObject({
  files: z.string().min(1).optional(),
  arch: z.enum(SYSTEM_ARCHITECTURES).optional(),
  virtual: z.boolean().optional(),
  mirror: z
    .string()
    .regex(/^https?:\/\/[^\s?#]+$/)
    .optional(),
  from: z.string().min(1).optional(),
  persistent: directoriesSchema,
  kernel_args: z
    .preprocess((value) => (typeof value === 'string' ? [value] : value), z.array(kernelArgumentsSchema))
    .nullish(),
})

const grubOptionsSchema = z.looseObject({
  extra_cmdline: kernelArgumentsSchema.nullish(),
  extra_active_cmdline: kernelArgumentsSchema.nullish(),
})
const installSchema = z.looseObject({
  bind_mounts: directoriesSchema,
  grub_options: grubOptionsSchema.nullish(),
})

const recipeSchema = z.object({
  packages: z.array(packageNameSchema).nullish(),
  image: imageSchema.nullish(),
  install: installSchema.nullish(),
  grub_options: grubOptionsSchema.nullish(),
})
type RecipeKeys = z.output<typeof recipeSchema>

/** The expected type and an example of each key, for error messages. */
const EXPECTED_TYPES: Readonly<Record<string, readonly [string, string]>> = {
  packages: ['a list of the names of Debian packages, without versions', 'packages: [htop, restic]'],
  image: ['a map', 'image: {files: files}'],
  files: ['the path of a folder', 'files: files'],
  arch: [SYSTEM_ARCHITECTURES.join(' or '), 'arch: arm64'],
  virtual: ['true or false', 'virtual: true'],
  mirror: ['the http or https URL of a Debian mirror', `mirror: ${DEFAULT_DEBIAN_MIRROR}`],
  from: ['a registry reference or the path of an archive', 'from: docker://registry.example.org/shop/os:v1'],
  persistent: ['a list of at most 100 directories', 'persistent: [/data]'],
  kernel_args: ['a list of kernel arguments', 'kernel_args: [iommu=pt]'],
  install: ['a map', 'install: {bind_mounts: [/data]}'],
  bind_mounts: ['a list of at most 100 directories', 'bind_mounts: [/data]'],
  grub_options: ['a map', 'grub_options: {extra_cmdline: iommu=pt}'],
  extra_cmdline: ['text', 'extra_cmdline: iommu=pt'],
  extra_active_cmdline: ['text', 'extra_active_cmdline: iommu=pt'],
}

/** Reads the image build options from a cloud-config. Throws a ConfigError if they are invalid. */
export function readSystemRecipe(path: string): SystemRecipe {
  const errors: ConfigIssue[] = []
  const source = readConfigFile(path, false, errors)
  const document = source === null ? null : ConfigDocument.parse(source, RECIPE_KEYS, errors)
  if (document === null) throw new ConfigError(errors)

  const { data, error } = recipeSchema.safeParse(
    Object.fromEntries(RECIPE_KEYS.map((key) => [key, document.block(key, errors)])),
  )
  for (const issue of error?.issues ?? []) errors.push(...toConfigIssues(issue, document))

  const configuredFolder = data?.image?.files
  const files = configuredFolder === undefined ? null : resolve(dirname(path), configuredFolder)
  if (files !== null) errors.push(...folderErrors(files, resolve(path), document))
  const from = data === undefined ? null : readSourceImage(data, document, errors)
  if (data === undefined || errors.length > 0) throw new ConfigError(errors)

  return {
    from,
    boot: readBootSettings(data),
    warnings: ignoredKeyWarnings(data, document),
    packages: data.packages ?? [],
    files,
    arch: data.image?.arch ?? null,
    isVirtual: data.image?.virtual ?? false,
    mirror: data.image?.mirror?.replace(/\/+$/, '') ?? DEFAULT_DEBIAN_MIRROR,
  }
}

function readSourceImage(
  { image, packages }: RecipeKeys,
  document: ConfigDocument,
  errors: ConfigIssue[],
): string | null {
  if (image?.from === undefined) return null

  const refuse = (keyPath: readonly string[], message: string, hint: string): void =>
    void errors.push({ ...document.locationOf(keyPath), message, hint })

  const conflict = 'cannot be combined with image.from'
  if (packages?.length) refuse(['packages'], conflict, 'install the packages in the Dockerfile')
  for (const key of ['files', 'virtual', 'mirror'] as const) {
    if (image[key] !== undefined) {
      refuse(['image', key], conflict, 'remove this key, because the Dockerfile defines the system')
    }
  }

  const path = resolve(dirname(document.file), image.from)
  if (existsSync(isFolder(path) ? resolve(path, 'oci-layout') : path)) return path

  const bareReference = image.from.replace(/^(docker|oci):(\/\/)?/, '')
  // Without a prefix, a reference needs a registry and a tag, so that a mistyped path is never pulled from Docker Hub.
  const isReference = bareReference !== image.from || /^(\w[^/]*[.:][^/]+|localhost)\/.+:/.test(bareReference)
  if (isReference && parseReference(bareReference) !== null) return `docker://${bareReference}`

  refuse(
    ['image', 'from'],
    `is not a registry reference, and there is no archive or disk image at ${path}`,
    'write docker://REGISTRY/NAME:TAG, or the path of an archive from `docker save`',
  )
  return null
}

function readBootSettings({ image, install, grub_options: topLevelOptions }: RecipeKeys): BootSettings {
  const kairosArguments = [install?.grub_options, topLevelOptions].flatMap((options) => [
    options?.extra_cmdline,
    options?.extra_active_cmdline,
  ])
  return {
    persistent: [...(image?.persistent ?? []), ...(install?.bind_mounts ?? [])],
    kernelArguments: [...(image?.kernel_args ?? []), ...kairosArguments].flatMap((args) => args ?? []),
  }
}

function ignoredKeyWarnings(recipe: RecipeKeys, document: ConfigDocument): ConfigIssue[] {
  const maps = [
    [['install'], recipe.install, installSchema],
    [['install', 'grub_options'], recipe.install?.grub_options, grubOptionsSchema],
    [['grub_options'], recipe.grub_options, grubOptionsSchema],
  ] as const
  return maps.flatMap(([keyPath, value, { shape }]) =>
    Object.keys(value ?? {})
      .filter((key) => !Object.hasOwn(shape, key))
      .map((key) => ({
        ...document.locationOf([...keyPath, key]),
        message: 'has no effect in muster’s image',
        hint: `muster reads only ${Object.keys(shape).join(' and ')} here`,
      })),
  )
}

function toConfigIssues(issue: z.core.$ZodIssue, document: ConfigDocument): ConfigIssue[] {
  if (issue.code === 'unrecognized_keys') {
    const hint = `the keys here are ${Object.keys(imageSchema.shape).join(', ')}`
    return issue.keys.map((key) => ({ ...document.locationOf(['image', key]), message: 'unknown key', hint }))
  }

  const [expectedType, example] =
    EXPECTED_TYPES[String(issue.path.findLast((part) => typeof part === 'string'))] ?? []
  const message = issue.code === 'custom' ? issue.message : `must be ${expectedType}`
  return [{ ...document.locationOf(issue.path), message, hint: `for example: \`${example}\`` }]
}

/** Directories of the image that are hidden by mounts on a running machine. */
const MOUNT_POINTS = ['usr/local', 'oem', 'tmp', 'run']

function folderErrors(folder: string, cloudConfig: string, document: ConfigDocument): ConfigIssue[] {
  const location = document.locationOf(['image', 'files'])
  if (!isFolder(folder)) {
    const hint = 'specify a folder next to this file; its contents are copied into the image’s root directory'
    return [{ ...location, message: `${folder} is not a folder`, hint }]
  }

  if (!relative(folder, cloudConfig).startsWith('../')) {
    const message =
      'contains this cloud-config, whose token would be copied into the OS image and every upgrade'
    return [{ ...location, message, hint: 'use a separate folder, such as `files`' }]
  }

  return MOUNT_POINTS.filter((name) => isFolder(resolve(folder, name))).map((name) => ({
    ...location,
    message: `machines would not see what is in ${folder}/${name}: another file system is mounted on /${name}`,
    hint: 'move the files to another subfolder, such as usr/bin for programs or etc for settings',
  }))
}

const isFolder = (path: string): boolean => existsSync(path) && statSync(path).isDirectory()
