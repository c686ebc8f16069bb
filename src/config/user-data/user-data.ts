/** Turns a configuration file into cloud-init user data that installs, configures and starts muster. */
import { isAbsolute } from 'node:path'
import { Document, isAlias, isMap, isSeq, parseDocument, Scalar, YAMLSeq } from 'yaml'
import { type NodeConfig, readConfig } from '../../config.ts'
import { ConfigError, type ConfigIssue } from '../config-error.ts'
import { filesIn } from '../image/disk-config.ts'
import { KAIROS_BLOCKS } from '../kairos/kairos.ts'
import { readConfigFile } from '../reading/config-files.ts'
import { ConfigDocument, plainYaml } from '../reading/document.ts'
import { INSTALL_SCRIPT_PATH, installScript, type PackageSource } from './install-script.ts'

export interface UserData {
  readonly text: string
  readonly config: NodeConfig
}

const CONFIG_PATH = '/etc/muster/muster.yaml'
const START = 'systemctl enable --now muster'
const FORMAT = { lineWidth: 0, flowCollectionPadding: false, directives: false } as const

/** Generates cloud-init user data from a file with a `muster:` block. Other cloud-config keys in the file are kept. */
export function makeUserData(path: string, packageSource: PackageSource): UserData {
  const errors: ConfigIssue[] = []
  const source = readConfigFile(path, false, errors)
  const input = source === null ? null : ConfigDocument.parse(source, ['muster'], errors)
  if (input !== null) errors.push(...mergeErrors(input), ...localFileErrors(input))
  if (source === null || input === null || errors.length > 0) throw new ConfigError(errors)
  const config = readConfig({ files: [path], env: {}, flags: {}, isForOthers: true, inImage: new Map() })

  // Keep values such as `0644` and `off` as written (failsafe schema), because cloud-init's YAML 1.1 and muster's YAML
  // 1.2 interpret them differently.
  const options = { schema: 'failsafe', uniqueKeys: false, logLevel: 'silent' } as const
  const body = source.text.replace(/^#cloud-config.*\n/m, '')
  // Replace non-breaking spaces only if the text looks pasted from a web page, because embedded files may contain them
  // on purpose. The signs are a Markdown code fence, or a non-breaking space in the indentation or after a colon.
  const isPasted = /^ *[^\S \t\r\n]|:[^\S \t\r\n]|^```/m.test(body)
  const output = parseDocument(isPasted ? plainYaml(body) : body, options)
  if (isMap(output.contents)) output.contents.flow = false
  const musterFile = new Document({ muster: output.get('muster', true) }, options)
  output.delete('muster')
  append(output, 'write_files', fileEntry(CONFIG_PATH, '0600', render(musterFile, input)))
  append(output, 'write_files', fileEntry(INSTALL_SCRIPT_PATH, '0700', installScript(packageSource)))
  append(output, 'runcmd', START)
  return { text: `#cloud-config\n${render(output, input)}`, config }
}

const styled = (text: string, type: Scalar.Type): Scalar => Object.assign(new Scalar(text), { type })

const fileEntry = (path: string, permissions: string, content: string): object => ({
  path,
  permissions: styled(permissions, Scalar.QUOTE_DOUBLE),
  content: styled(content, Scalar.BLOCK_LITERAL),
})

function append(document: Document, key: string, item: unknown): void {
  const existing = document.get(key, true)
  const list = isSeq(existing) ? existing : new YAMLSeq()
  const aliased = isAlias(existing) ? existing.resolve(document) : null
  if (isSeq(aliased)) list.items.push(...aliased.items)
  list.flow = false
  list.add(document.createNode(item))
  document.set(key, list)
}

function render(document: Document, input: ConfigDocument): string {
  try {
    return document.toString(FORMAT)
  } catch {
    const message = 'becomes a separate file, so it cannot share YAML anchors with other keys'
    throw new ConfigError([
      { ...input.place(['muster']), message, hint: 'replace the YAML aliases with their values' },
    ])
  }
}

function mergeErrors(input: ConfigDocument): ConfigIssue[] {
  const errors: ConfigIssue[] = []
  const refuse = (key: string, message: string, hint: string): void =>
    void errors.push({ ...input.place([key]), message, hint })
  if (input.isTemplate)
    refuse(
      'muster',
      'is in a Jinja template, which this command cannot merge',
      'save the `muster:` block as a separate file, run the command on that file, and copy the output into the template',
    )
  for (const key of input.topKeys().filter((each) => KAIROS_BLOCKS.includes(each)))
    refuse(key, 'is a Kairos block, which cloud-init does not accept', 'move its settings into `muster:`')
  for (const key of ['write_files', 'runcmd']) {
    const list = input.block(key, errors) ?? []
    if (!Array.isArray(list)) refuse(key, 'must be a list', 'begin each entry with "- "')
    else if (list.some((entry: { readonly path?: unknown } | null) => entry?.path === CONFIG_PATH))
      refuse(key, `already writes ${CONFIG_PATH}`, 'move those settings into a top-level `muster:` block')
  }
  return errors
}

/** Rejects references to local files, because the machines receive only the user data. */
function localFileErrors(input: ConfigDocument): ConfigIssue[] {
  return filesIn(input.block('muster', []), ['muster'], /(^|_)file$|^checksum$/).flatMap(({ at, file }) => {
    const hint = localFileHint(at.at(-1), file)
    return hint === null
      ? []
      : {
          ...input.place(at),
          message:
            'this key refers to a local file that is not included in the user data, so the machines cannot read it',
          hint,
        }
  })
}

function localFileHint(key: PropertyKey | undefined, value: string): string | null {
  if (key === 'token_file') return 'replace token_file with the token itself: `token: muster1…`'
  if (key === 'checksum')
    return /[0-9a-f]{40}/i.test(value) ? null : 'replace the path with the checksum’s 64 hexadecimal digits'
  return isAbsolute(value) ? null : 'add the file to `write_files`, and write its absolute path here'
}
