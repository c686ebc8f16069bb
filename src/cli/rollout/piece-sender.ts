/** Uploads an OS image in chunks. Blocks that the receiving machine can copy from its older images are not sent. */

import { promisify } from 'node:util'
import { zstdCompress } from 'node:zlib'
import type { DaemonClient } from '../../host/api/client.ts'
import { idsOf, lackingIn } from '../../host/downloads/blocks/blocks.ts'
import type { UploadRequest } from '../../host/os/sources/upload-requests.ts'
import { askDaemon } from '../framework/ask-daemon.ts'

export type UploadAnswer = Awaited<ReturnType<DaemonClient['upload']>>

type Member = Pick<DaemonClient, 'uploadPiece' | 'compareBlocks'>

export class PieceSender {
  readonly #member: Member
  readonly #sha256: string
  #compares: boolean
  #sentBytes = 0

  constructor(member: Member, { sha256, form }: Pick<UploadRequest, 'sha256' | 'form'>) {
    this.#member = member
    this.#sha256 = sha256
    this.#compares = form === 'file-system'
  }

  /** The number of bytes sent in a delta upload, or null if this is a full upload. */
  get changedBytes(): number | null {
    return this.#compares && this.#sentBytes > 0 ? this.#sentBytes : null
  }

  async send(piece: Uint8Array, offset: number): Promise<UploadAnswer> {
    const request = async (bytes: Uint8Array) => {
      const body = await promisify(zstdCompress)(bytes)
      this.#sentBytes += body.length
      return { sha256: this.#sha256, offset, body }
    }

    if (this.#compares) {
      const ids = await request(await idsOf(piece))
      const reply = await askDaemon(() => this.#member.compareBlocks(ids))
      if (reply.kind === 'cannot-tell') throw reply.error
      // An older daemon has no delta uploads. @until 15
      const compared = reply.kind === 'too-old' ? null : reply.value
      if (compared !== null && (!compared.ok || compared.bytes !== offset)) return compared
      if (compared !== null && compared.lacks !== null) {
        const lacking = lackingIn(piece, Buffer.from(compared.lacks, 'base64'))
        return await this.#member.uploadPiece({ ...(await request(lacking)), only: 'lacking' })
      }
      this.#compares = false
    }
    return await this.#member.uploadPiece(await request(piece))
  }
}
