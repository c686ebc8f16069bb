/** Lists the files that a configuration can name, and builds a configuration that names them all. */
import * as z from 'zod'
import { musterSchema } from '../../src/config/merging/schema.ts'

/** Lists the keys whose values the schema describes as a path or a file. `0` stands for an item of a list. */
function pathKeys(schema: unknown, path: readonly string[] = []): string[] {
  const { properties, items } = z
    .object({ properties: z.record(z.string(), z.unknown()).optional(), items: z.unknown().optional() })
    .parse(schema)
  if (properties) return Object.entries(properties).flatMap(([key, inner]) => pathKeys(inner, [...path, key]))
  if (items) return pathKeys(items, [...path, '0'])
  const wrong = path.reduceRight<unknown>((inner, key) => (key === '0' ? [inner] : { [key]: inner }), {})
  const message = musterSchema().safeParse(wrong).error?.issues[0]?.message ?? ''
  const key = path.join('.')
  return /a (path|file)/.test(message) || key.endsWith('file') ? [key] : []
}

const DIRECTORIES = ['state', 'socket', 'backups.folder', 'distribution.bin_dir', 'distribution.data_dir']
export const FILE_KEYS = pathKeys(
  z.toJSONSchema(musterSchema(), { io: 'input', unrepresentable: 'any' }),
).filter((key) => !DIRECTORIES.includes(key))

export const SIGNING_KEY = Buffer.concat([Buffer.from('Ed'), Buffer.alloc(40, 1)]).toString('base64')

/**
 * Returns the keys below `muster:`.
 * @param pathOf returns the path of the file for one of the `FILE_KEYS`
 * @param etcdUrl returns the URL of a download, such as `images.0`
 */
export function namingEveryFile(
  pathOf: (key: string) => string,
  urlOf: (download: string) => string,
  version = 'v1.36.3+k3s1',
): Record<string, unknown> {
  const download = (key: string) => ({ url: urlOf(key), checksum: pathOf(`distribution.${key}.checksum`) })
  return {
    token_file: pathOf('token_file'),
    distribution: {
      version,
      bin: pathOf('distribution.bin'),
      download: {
        amd64: download('download.amd64'),
        arm64: download('download.arm64'),
        arm: download('download.arm'),
      },
      images: [download('images.0')],
      manifests: [download('manifests.0'), { file: pathOf('distribution.manifests.0.file') }],
      external_db_file: pathOf('distribution.external_db_file'),
    },
    origin: { ca_file: pathOf('origin.ca_file') },
    backups: { s3: 'https://s3.test/backups', s3_credentials_file: pathOf('backups.s3_credentials_file') },
    events: { webhook: 'https://alerts.test/', key_file: pathOf('events.key_file') },
    os: {
      keys: [SIGNING_KEY],
      exec: pathOf('os.exec'),
      registries: [
        {
          host: 'registry.test',
          username: 'robot',
          password_file: pathOf('os.registries.0.password_file'),
          ca_file: pathOf('os.registries.0.ca_file'),
        },
      ],
    },
  }
}
