/**
 * Generates the Corefile server block that resolves machine names. The block lists the names inline, so it needs no
 * upstream server. Unknown names get SERVFAIL, because there is no authoritative zone to return NXDOMAIN.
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
  // /dev/null stops the `hosts` plugin from also serving the /etc/hosts of the CoreDNS pod.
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

/** Whether other CoreDNS configuration already mentions this domain. CoreDNS does not start with duplicate zones. */
export function hasOtherBlock(names: readonly MeshName[], texts: readonly string[]): boolean {
  const domain = domainOf(names)
  if (domain === null) return false
  // Match only the exact domain: for `shop.muster`, neither `web-shop.muster` nor `rack-2.shop.muster`.
  const alone = new RegExp(`(?<![\\w.-])${RegExp.escape(domain)}(?![\\w-]|\\.\\w)`, 'i')
  return texts.some((text) => alone.test(text))
}
