/**
 * Generates the Corefile server block that resolves machine names. The block lists the names inline, so it needs no
 * upstream server. Unknown names get SERVFAIL, because there is no authoritative zone to return NXDOMAIN.
 */
import type { MeshName } from '../../../core/mesh-spec.ts'

const BEGIN_MARKER = '# Begin of the names of machines. muster writes them anew.\n'
const END_MARKER = '# End of the names of machines.\n'

const domainOf = ([firstEntry]: readonly MeshName[]): string | null =>
  firstEntry === undefined ? null : firstEntry.name.slice(firstEntry.name.indexOf('.') + 1)

export function corefileBlock(names: readonly MeshName[], writer: string): string {
  const domain = domainOf(names)
  if (domain === null) return ''

  const lines = names.map(({ name, address }) => `        ${address} ${name}\n`).join('')
  // /dev/null stops the `hosts` plugin from also serving the /etc/hosts of the CoreDNS pod.
  return `${BEGIN_MARKER}# Written by ${writer}.\n${domain}:53 {\n    errors\n    hosts /dev/null {\n${lines}        ttl 30\n    }\n}\n${END_MARKER}`
}

export const parseWriter = (text: string): string | null =>
  /^# Written by (\S+)\.$/m.exec(text.slice(text.indexOf(BEGIN_MARKER)))?.[1] ?? null

export function withoutBlock(corefile: string): string {
  const begin = corefile.indexOf(BEGIN_MARKER)
  const end = corefile.indexOf(END_MARKER, begin)
  return begin === -1 || end === -1
    ? corefile
    : corefile.slice(0, begin) + corefile.slice(end + END_MARKER.length)
}

export function withBlock(corefile: string, block: string): string {
  const remainingText = withoutBlock(corefile)
  return block === '' || remainingText.endsWith('\n') ? remainingText + block : `${remainingText}\n${block}`
}

/** Whether other CoreDNS configuration already mentions this domain. CoreDNS does not start with duplicate zones. */
export function hasOtherBlock(names: readonly MeshName[], texts: readonly string[]): boolean {
  const domain = domainOf(names)
  if (domain === null) return false

  // Match only the exact domain: for `shop.muster`, neither `web-shop.muster` nor `rack-2.shop.muster`.
  const exactDomainPattern = new RegExp(`(?<![\\w.-])${RegExp.escape(domain)}(?![\\w-]|\\.\\w)`, 'i')
  return texts.some((text) => exactDomainPattern.test(text))
}
