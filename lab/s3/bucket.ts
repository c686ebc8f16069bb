/**
 * An in-memory S3 server with one bucket. It requires signatures, and simulates multipart uploads, archived objects,
 * Object Lock and virtual-hosted buckets.
 */
import { createHash } from 'node:crypto'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { signatureError } from './signature.ts'

export { S3_CREDENTIALS, S3_REGION } from './signature.ts'

interface Stored {
  readonly bytes: Buffer
  readonly at: Date
}

/** The HTTP status and the AWS message for each S3 error code. */
const REFUSALS = {
  SecondLevelDomainForbidden: [403, 'Please use virtual hosted style to access.'],
  AccessDenied: [403, 'Access Denied'],
  NoSuchBucket: [404, 'The specified bucket does not exist'],
  NoSuchKey: [404, 'The specified key does not exist.'],
  InvalidObjectState: [403, "The operation is not valid for the object's storage class"],
  InvalidRequest: [400, 'Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests'],
  BadDigest: [400, 'The Content-MD5 you specified did not match what we received.'],
} as const

class Refusal extends Error {
  readonly code: keyof typeof REFUSALS

  constructor(code: keyof typeof REFUSALS) {
    super(code)
    this.code = code
  }
}

const md5 = (bytes: Buffer, form: 'hex' | 'base64'): string => createHash('md5').update(bytes).digest(form)

export class S3Fake {
  readonly name: string
  readonly objects = new Map<string, Stored>()
  /** Objects that a lifecycle rule has archived. They are listed, but unreadable. */
  readonly archived = new Set<string>()
  /** Objects that the credentials may write and list, but not read. */
  readonly forbidden = new Set<string>()
  /** Objects that can be read, but are missing from listings. */
  readonly unlisted = new Set<string>()
  /** Object Lock with a default retention, which requires a checksum of each body. */
  isLocked = false
  /** A retention rule that forbids deletion, such as a bucket lock of Cloudflare R2. */
  forbidsDeletion = false
  /** Whether only virtual-hosted URLs (`http://BUCKET.HOST/KEY`) are accepted. */
  isByHost = false
  /** The number of upcoming downloads that are interrupted halfway. */
  downloadsToInterrupt = 0
  /** Method and path of accepted requests. */
  readonly requests: string[] = []
  /** The maximum number of objects per page of a listing. */
  page = 1_000
  /** Whether the last page of a listing has an empty continuation token, as in Scality's CloudServer. */
  hasEmptyToken = false
  /** Whether a truncated listing lacks its continuation token, as on servers that know only ListObjects version 1. */
  lacksToken = false
  readonly server: Server
  readonly #uploads = new Map<string, Map<number, Buffer>>()

  constructor(name: string) {
    this.name = name
    this.server = createServer((request, response) => {
      this.#answer(request, response).catch((error: unknown) => {
        if (!(error instanceof Refusal)) return refuse(response, 500, 'InternalError', String(error))
        refuse(response, REFUSALS[error.code][0], error.code, REFUSALS[error.code][1])
      })
    })
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = Buffer.concat(await request.toArray())
    const signatureProblem = signatureError(request, body)
    if (signatureProblem !== null) return refuse(response, 403, ...signatureProblem)
    const { pathname, searchParams: query } = new URL(request.url ?? '', 'http://s3')
    const path = pathname.slice(1).split('/').map(decodeURIComponent)
    const isByHost = request.headers.host?.startsWith(`${this.name}.`) ?? false
    const bucket = isByHost ? this.name : path.shift()
    const key = path.join('/')
    this.requests.push(`${request.method} ${key}`)
    if (this.isByHost && !isByHost) throw new Refusal('SecondLevelDomainForbidden')
    if (bucket !== this.name) throw new Refusal('NoSuchBucket')
    if (request.method === 'POST') this.#upload(key, query, response)
    else if (request.method === 'PUT')
      this.#putObject(key, query, request.headers['content-md5'], body, response)
    else if (request.method === 'DELETE') {
      if (this.forbidsDeletion) throw new Refusal('AccessDenied')
      if (!this.#uploads.delete(query.get('uploadId') ?? '')) this.objects.delete(key)
      response.writeHead(204).end()
    } else if (key === '') this.#list(query, response)
    else this.#getObject(key, request, response)
  }

  #putObject(
    key: string,
    query: URLSearchParams,
    sum: string | string[] | undefined,
    bytes: Buffer,
    response: ServerResponse,
  ): void {
    if (this.isLocked && sum === undefined) throw new Refusal('InvalidRequest')
    if (sum !== undefined && sum !== md5(bytes, 'base64')) throw new Refusal('BadDigest')
    const parts = this.#uploads.get(query.get('uploadId') ?? '')
    if (parts === undefined) this.objects.set(key, { bytes, at: new Date() })
    else parts.set(Number(query.get('partNumber')), bytes)
    response.writeHead(200, { etag: md5(bytes, 'hex') }).end()
  }

  #upload(key: string, query: URLSearchParams, response: ServerResponse): void {
    const id = query.get('uploadId') ?? String(this.#uploads.size + 1)
    const parts = [...(this.#uploads.get(id) ?? [])].sort(([a], [b]) => a - b).map(([, bytes]) => bytes)
    if (query.has('uploads')) this.#uploads.set(id, new Map())
    else this.objects.set(key, { bytes: Buffer.concat(parts), at: new Date() })
    const element = query.has('uploads') ? 'InitiateMultipartUploadResult' : 'CompleteMultipartUploadResult'
    response.writeHead(200).end(`<${element}><UploadId>${id}</UploadId></${element}>`)
  }

  #getObject(key: string, { headers }: IncomingMessage, response: ServerResponse): void {
    const object = this.objects.get(key)
    if (object === undefined) throw new Refusal('NoSuchKey')
    if (this.archived.has(key)) throw new Refusal('InvalidObjectState')
    if (this.forbidden.has(key)) throw new Refusal('AccessDenied')
    const [isPart, from = '0', to] = /^bytes=(\d+)-(\d+)?$/.exec(headers.range ?? '') ?? []
    const bytes = object.bytes.subarray(Number(from), to === undefined ? undefined : Number(to) + 1)
    response.writeHead(isPart ? 206 : 200, {
      'content-length': bytes.length,
      'last-modified': object.at.toUTCString(),
    })
    if (this.downloadsToInterrupt === 0) response.end(bytes)
    else {
      this.downloadsToInterrupt -= 1
      response.write(bytes.subarray(0, bytes.length / 2), () => response.destroy())
    }
  }

  #list(query: URLSearchParams, response: ServerResponse): void {
    const prefix = query.get('prefix') ?? ''
    const after = query.get('continuation-token') ?? ''
    const isFolder = (key: string): boolean =>
      query.get('delimiter') === '/' && key.includes('/', prefix.length)
    const nameOf = (key: string): string =>
      isFolder(key) ? key.slice(0, key.indexOf('/', prefix.length) + 1) : key
    const named = new Map([...this.objects].map(([key, object]) => [nameOf(key), object]))
    const all = [...named].filter(([key]) => key.startsWith(prefix) && key > after && !this.unlisted.has(key))
    const shown = all.sort(([a], [b]) => (a < b ? -1 : 1)).slice(0, this.page)
    const contents = shown.map(([key, { bytes, at }]) =>
      isFolder(key)
        ? `<CommonPrefixes><Prefix>${escaped(key)}</Prefix></CommonPrefixes>`
        : `<Contents><Key>${escaped(key)}</Key><LastModified>${at.toISOString()}</LastModified><ETag>${md5(bytes, 'hex')}</ETag><Size>${bytes.length}</Size></Contents>`,
    )
    const more = all.length > shown.length
    const token = more && !this.lacksToken ? escaped(shown.at(-1)?.[0] ?? '') : ''
    const next = more || this.hasEmptyToken ? `<NextContinuationToken>${token}</NextContinuationToken>` : ''
    const text = `<?xml version="1.0" encoding="UTF-8"?>\n<ListBucketResult><IsTruncated>${more}</IsTruncated>${contents.join('')}${next}</ListBucketResult>`
    response.writeHead(200, { 'content-type': 'application/xml' }).end(text)
  }
}

const escaped = (text: string): string => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')

function refuse(response: ServerResponse, status: number, code: string, message: string): void {
  const text = `<?xml version="1.0" encoding="UTF-8"?>\n<Error><Code>${code}</Code><Message>${escaped(message)}</Message></Error>`
  response.writeHead(status, { 'content-type': 'application/xml' }).end(text)
}
