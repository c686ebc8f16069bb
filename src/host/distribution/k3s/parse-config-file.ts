/** Parses a k3s configuration file as k3s does, which uses gopkg.in/yaml.v2 and therefore YAML 1.1. */
import { type Document, isAlias, isMap, isScalar, isSeq, parseAllDocuments } from 'yaml'
import type { K3sConfigFile } from '../../../core/kubernetes/k3s-settings.ts'

/** Throws an error with the reason if k3s cannot read the file. */
export function parseK3sConfigFile(path: string, text: string): K3sConfigFile {
  // k3s reads only the first document. The failsafe schema leaves all scalars as text.
  const [document] = parseAllDocuments(text, { schema: 'failsafe', uniqueKeys: false, logLevel: 'silent' })
  if (document === undefined) return { path, entries: [] }

  const [error] = document.errors
  if (error !== undefined) throw new Error(error.message.split('\n')[0])

  const { contents } = document
  if (!isMap(contents)) {
    if (!isSeq(contents) && toText(contents, document) === '') return { path, entries: [] }
    throw new Error('the file must be a YAML map with one key for each flag, such as `disable: traefik`')
  }

  const entries = contents.items.map(({ key, value }) => {
    const node = isAlias(value) ? value.resolve(document) : value
    const items = isSeq(node) ? node.items : [node]
    const texts = items.map((item) => toText(item, document))
    const isNull = node === null || (isScalar(node) && node.type === 'PLAIN' && texts[0] === '')
    return [toText(key, document), isNull ? null : texts] as const
  })
  // k3s loses what a merge key (`<<`) adds at the top level.
  return { path, entries: entries.filter(([key]) => key !== '<<') }
}

function toText(nodeOrAlias: unknown, document: Document): string {
  const node = isAlias(nodeOrAlias) ? nodeOrAlias.resolve(document) : nodeOrAlias
  // Of a nested list, k3s takes the first item. An alias is not followed there, because it could refer to that list.
  if (isSeq(node)) return isAlias(node.items[0]) ? '' : toText(node.items[0], document)
  if (!isScalar(node)) return isMap(node) ? node.toString() : ''

  const text = String(node.value ?? '')
  const isPlain = node.type === 'PLAIN' && node.tag !== 'tag:yaml.org,2002:str'
  return (isPlain ? resolvePlainScalar(text) : text).trim()
}

/** Returns the text that k3s gets for an unquoted value. For example, `yes` becomes `true`, and `0644` becomes `420`. */
function resolvePlainScalar(text: string): string {
  if (/^(?:y|Y|yes|Yes|YES|on|On|ON|true|True|TRUE)$/.test(text)) return 'true'
  if (/^(?:n|N|no|No|NO|off|Off|OFF|false|False|FALSE)$/.test(text)) return 'false'
  if (/^(?:~|null|Null|NULL)$/.test(text)) return ''
  if (/^0[0-7]+$/.test(text)) return String(Number.parseInt(text, 8))
  return /^(?:0x[0-9a-fA-F]{1,12}|\d{1,6}\.\d{1,4})$/.test(text) ? String(Number(text)) : text
}
