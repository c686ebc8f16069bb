/** Recognises forms of cloud-init user data other than a plain cloud-config. */

type MessageAndHint = readonly [message: string, hint: string]

export const isJinjaTemplate = (text: string): boolean => /^## *template: *jinja/i.test(text)

export const SEPARATE_FILE_HINT =
  'let cloud-init write muster’s part into /etc/muster/muster.yaml, with write_files'

/** Returns an error if a configuration file is a MIME message or a Jinja template, which only cloud-init can read. */
export function unsupportedUserDataFormat(text: string): MessageAndHint | null {
  if (/^Content-Type: *multipart\//im.test(text.split('\n\n', 1)[0] ?? '')) {
    return [
      'is a multipart MIME message, which muster cannot read',
      `name a file with only the part that begins with #cloud-config, or ${SEPARATE_FILE_HINT}`,
    ]
  }
  if (isJinjaTemplate(text) || /^\s*\{%/m.test(text)) {
    return [
      'is a Jinja template, which muster does not fill in',
      `specify the rendered file, or ${SEPARATE_FILE_HINT}`,
    ]
  }
  return null
}
