/**
 * The server block by which CoreDNS resolves the machines' names. It lists them itself, so no other server is
 * needed. Unknown names get SERVFAIL, as no zone denies them. Pure.
 */
import type { MeshName } from '../../../core/mesh-order.ts'

const BEGIN = '# Begin of the names of machines. muster writes them anew.\n'
const END = '# End of the names of machines.\n'

const domainOf = ([first]: readonly MeshName[]): string | null =>
  first === undefined ? null : first.name.slice(first.name.indexOf('.') + 1)

export function corefileBlock(names: readonly MeshName[], writer: string): string {
  const domain = domainOf(names)
  if (domain === null) return ''
  const lines = names.map(({ name, address }) => `        ${address} ${name}\n`).join('')
  // By default the plugin also reads /etc/hosts of its own pod.
  return `${BEGIN}# Written by ${writer}.\n${domain}:53 {\n    errors\n    hosts /dev/null {\n${lines}        ttl 30\n    }\n}\n${END}`
}

export const writerIn = (text: string): string | null =>
  /^# Written by (\S+)\.$/m.exec(text.slice(text.indexOf(BEGIN)))?.[1] ?? null

export function withoutBlock(corefile: string): string {
  const begin = corefile.indexOf(BEGIN)
  const end = corefile.indexOf(END, begin)
  return begin === -1 || end === -1 ? corefile : corefile.slice(0, begin) + corefile.slice(end + END.length)
}

export function withBlock(corefile: string, block: string): string {
  const others = withoutBlock(corefile)
  return block === '' || others.endsWith('\n') ? others + block : `${others}\n${block}`
}

/** Whether somebody else has a block for this domain: with two, CoreDNS does not start. */
export function hasOtherBlock(names: readonly MeshName[], texts: readonly string[]): boolean {
  const domain = domainOf(names)
  if (domain === null) return false
  // `web-shop.muster` is another cluster, `rack-2.shop.muster` a name in this one.
  const alone = new RegExp(`(?<![\\w.-])${RegExp.escape(domain)}(?![\\w-]|\\.\\w)`, 'i')
  return texts.some((text) => alone.test(text))
}
