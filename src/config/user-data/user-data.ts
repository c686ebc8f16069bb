/** Turns a configuration file into cloud-init user data that installs, configures and starts muster. */
import { readFileSync } from 'node:fs'
import { posix } from 'node:path'
import { gzipSync } from 'node:zlib'
import { isAlias, isMap, isScalar, isSeq } from 'yaml'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { ConfigError, type ConfigIssue } from '../config-error.ts'
import { KAIROS_BLOCKS } from '../kairos/kairos.ts'
import { type ConfigFile, readConfigFile } from '../reading/config-files.ts'
import { hasCloudConfigHeader } from '../reading/document.ts'
import {
  type CloudConfig,
  checkCloudInitCanRead,
  lineAtOffset,
  listNodes,
  parseCloudConfig,
  refuseUserData,
} from './cloud-config.ts'
import {
  type Entry,
  extractEntry,
  findEntry,
  isEmptyNode,
  type ListItem,
  replaceWithItems,
  resolveAlias,
} from './edits.ts'
import { INSTALL_SCRIPT_PATH, type InstallOptions, installScript } from './install-script.ts'
import { checkMusterBlock } from './muster-block.ts'
import { hasPlaceholder, PLACEHOLDER } from './placeholders.ts'

export interface UserData {
  readonly text: string
  /** Warnings for the user, one per line. */
  readonly notes: readonly string[]
}

const CONFIG_PATH = '/etc/muster/muster.yaml'
/**
 * Runs the install script if cloud-init's module list has `scripts-user` but not `scripts-per-instance`. The image or
 * another part of the user data may set that list.
 */
const USER_SCRIPT: ListItem = {
  path: '/var/lib/cloud/instance/scripts/00-install-muster',
  content: `#!/bin/sh\nexec ${INSTALL_SCRIPT_PATH} once\n`,
  permissions: '0700',
}
/** Added only if cloud-init runs no scripts, because a `bootcmd` key overrides the provider's and the image's. */
const BOOT_COMMAND = `systemd-run --quiet --no-block --property=After=cloud-final.service bash ${INSTALL_SCRIPT_PATH} once`

/** In bytes. OpenStack's limit of 65,535 applies to the Base64 form. */
const USER_DATA_BYTES_MAX = { 'Amazon EC2': 16_384, Hetzner: 32_768, OpenStack: 49_149, Azure: 65_535 }

/** Generates cloud-init user data from a file with a `muster:` block. The rest of the file stays as it is. */
export function makeUserData(path: string, installOptions: InstallOptions): UserData {
  const errors: ConfigIssue[] = []
  const source = readConfigFile(path, false, errors)
  if (source === null) throw new ConfigError(errors)

  const input = parseCloudConfig(path, exactText(source))
  const muster = findMusterEntry(input)
  // The configuration reader explains a misspelled block or header.
  if (muster === null || (!hasCloudConfigHeader(input.text) && muster.map === input.document.contents)) {
    checkMusterBlock(source)
  }
  if (muster === null) {
    refuseUserData(input, 0, null, 'there is no `muster:` block in this file', 'add that block')
  }

  checkOtherKeys(input, muster)
  const block = extractEntry(input, muster).text
  // Pad the block with blank lines, so that errors have the line numbers of the user's file.
  const notes = checkMusterBlock({
    ...source,
    text: '\n'.repeat(lineAtOffset(input.text, muster.start) - 1) + block,
  })

  // A template engine would take the script's variables for placeholders.
  const script = installScript(installOptions)
  const scriptContent: ListItem = hasPlaceholder(input.text)
    ? { encoding: 'gz+b64', content: gzipSync(script).toString('base64') }
    : { content: script }

  // muster's files go first, because cloud-init stops at the first file that it cannot write.
  const text = withHeader(
    replaceWithItems(input, muster, {
      write_files: [
        { path: CONFIG_PATH, content: block, permissions: '0600' },
        { path: INSTALL_SCRIPT_PATH, ...scriptContent, permissions: '0700' },
        USER_SCRIPT,
      ],
      ...(needsBootCommand(input, muster) ? { bootcmd: [BOOT_COMMAND] } : {}),
    }),
  )

  return { text, notes: [...notes, ...userDataWarnings(input, muster, Buffer.byteLength(text))] }
}

/** Unlike `source.text`, keeps the byte-order marks and Unicode line separators inside values. */
const exactText = ({ file, text }: ConfigFile): string =>
  decodeText(readFileSync(file)).text?.replaceAll('\u0085', '\n') ?? text

/** Only the first line of a cloud-init or Ansible template may precede the header. */
const withHeader = (text: string): string =>
  text.replace(/^(## *template:.*\n|#jinja2:.*\n)?(#cloud-config\n)?/i, '$1#cloud-config\n')

/** Finds the block among the keys for the installed system, which Ubuntu's installer takes from `user-data`. */
function findMusterEntry(input: CloudConfig): Entry | null {
  const root = input.document.contents
  const hasKey = (key: string): boolean => isMap(root) && root.has(key)

  const autoinstall = findEntry(input, root, 'autoinstall')
  const isBareAutoinstall = hasKey('version') && ['identity', 'storage', 'user-data'].some(hasKey)
  if (autoinstall === null && !isBareAutoinstall) return findEntry(input, root, 'muster')

  const installer = autoinstall?.value ?? root
  const misplaced = findEntry(input, root, 'muster') ?? findEntry(input, installer, 'muster')
  if (misplaced !== null) {
    refuseUserData(
      input,
      misplaced.start,
      'muster',
      'would configure Ubuntu’s temporary installer (`autoinstall:`), and not the installed system',
      `move the \`muster:\` block under \`${autoinstall === null ? '' : 'autoinstall.'}user-data\``,
    )
  }

  return findEntry(input, findEntry(input, installer, 'user-data')?.value, 'muster')
}

const listItems = (input: CloudConfig, entry: Entry | null): unknown[] =>
  isSeq(entry?.value) ? entry.value.items.map((item) => resolveAlias(input, item)) : []

/** Refuses anything outside the `muster:` block that would break cloud-init or muster's installation. */
function checkOtherKeys(input: CloudConfig, { map, start, writtenNode }: Entry): void {
  const nodes = listNodes(input.document)
  const musterNodes = new Set<unknown>(listNodes(writtenNode))
  const anchors = new Set(listNodes(writtenNode).map(({ anchor }) => anchor))
  // An alias and its anchor must be both inside the `muster:` block, or both outside it.
  if (nodes.some((node) => isAlias(node) && musterNodes.has(node) !== anchors.has(node.source))) {
    refuseUserData(
      input,
      start,
      'muster',
      'becomes a separate file, so it cannot share YAML anchors with other keys',
      'replace the YAML aliases with their values',
    )
  }

  checkCloudInitCanRead(
    input,
    nodes.filter((node) => !musterNodes.has(node)),
  )

  for (const block of KAIROS_BLOCKS.flatMap((key) => findEntry(input, map, key) ?? [])) {
    refuseUserData(
      input,
      block.start,
      block.key,
      'is a Kairos block, which cloud-init does not accept',
      'move its settings into `muster:`',
    )
  }

  // With a template's conditions, the key may appear more than once.
  const commands = input.text.search(PLACEHOLDER) < 0 ? findEntry(input, map, 'runcmd') : null
  if (isScalar(commands?.value) && !isEmptyNode(commands.value) && !hasPlaceholder(input.text)) {
    refuseUserData(input, commands.start, 'runcmd', 'must be a list', 'begin each entry with "- "')
  }

  const files = findEntry(input, map, 'write_files')
  if (files === null) return
  for (const file of listItems(input, files)) {
    if (isEmptyNode(file)) {
      refuseUserData(
        input,
        files.start,
        files.key,
        'has an empty entry, so cloud-init would write no files',
        'remove the empty entry',
      )
    }

    const path = isMap(file) ? posix.resolve('/', String(file.get('path'))) : ''
    if (path === CONFIG_PATH || path === INSTALL_SCRIPT_PATH) {
      refuseUserData(
        input,
        files.start,
        files.key,
        `already writes ${path}`,
        'remove that entry, and keep muster’s settings in the `muster:` block',
      )
    }
  }
}

/** The modules that muster can use, in cloud-init's default lists. A list in the user data replaces the default. */
const DEFAULT_MODULES = {
  cloud_init_modules: ['bootcmd', 'write_files'],
  cloud_config_modules: [],
  cloud_final_modules: ['scripts_per_instance'],
}

/** Returns the normalised name of a cloud-init module. A module list may give it as a string, a list or a map. */
function moduleName(item: unknown): string {
  let name = item
  if (isSeq(item)) name = item.get(0)
  else if (isMap(item)) name = item.get('name')

  return String(name)
    .replaceAll('-', '_')
    .replace(/^cc_|\.py$/g, '')
}

/**
 * Whether the user's module lists run no scripts after `write_files`, so that `bootcmd` must start the installation.
 */
function needsBootCommand(input: CloudConfig, { map, start }: Entry): boolean {
  const modules = Object.entries(DEFAULT_MODULES).flatMap(([key, defaults]) => {
    const entry = findEntry(input, map, key)
    return entry === null ? defaults : listItems(input, entry).map(moduleName)
  })

  const requireModule = (module: string): number => {
    if (modules.includes(module)) return modules.indexOf(module)
    const key = 'cloud_init_modules'
    return refuseUserData(
      input,
      findEntry(input, map, key)?.start ?? start,
      key,
      `omits the module ${module}, which muster’s installation needs`,
      `add \`- ${module}\` to this list`,
    )
  }

  if (
    modules.slice(requireModule('write_files')).some((name) => /^scripts_(per_instance|user)$/.test(name))
  ) {
    return false
  }

  requireModule('bootcmd')
  const commands = findEntry(input, map, 'bootcmd')

  const isCommand = (item: unknown): boolean =>
    isSeq(item) || (isScalar(item) && typeof (item.value ?? '') === 'string')

  if (commands !== null && !listItems(input, commands).every(isCommand)) {
    refuseUserData(
      input,
      commands.start,
      commands.key,
      'has an entry that is not text, so cloud-init would run none',
      'put each command in quotes',
    )
  }

  return true
}

function* userDataWarnings(input: CloudConfig, { map }: Entry, bytes: number): Generator<string> {
  const hasAptProxy = ['proxy', 'http_proxy', 'https_proxy'].some((key) => map.hasIn(['apt', key]))
  if (hasAptProxy && !/https_proxy=/i.test(input.text)) {
    yield 'warning: the proxy in `apt:` covers only the installation; if k3s and its images need it too, write HTTPS_PROXY into /etc/default/muster with `write_files`'
  }

  const exceededLimits = Object.entries(USER_DATA_BYTES_MAX).flatMap(([cloud, limit]) =>
    bytes > limit ? `${cloud} (${limit})` : [],
  )
  if (exceededLimits.length > 0) {
    yield `warning: the user data has ${bytes} bytes, which is too large for ${exceededLimits.join(', ')}; compress it with gzip, or apply large manifests later with \`muster app apply\``
  }
}
