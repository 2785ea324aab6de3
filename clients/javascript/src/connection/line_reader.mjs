// Turns the messages of a node into lines. A message can end anywhere: within a line, a character, a raw value or its length.

import { RAW_MARK, RAW_START, joined, lengthOf, utf8Decoder } from '../binary.mjs';
import { MESSAGE_BYTES_MAX } from '../values.mjs';

const LINE_FEED = 10;
const LENGTH_BYTES = 4;

/** @param {string} text @param {Uint8Array[]} raws @returns {Wire.Line} */
function parse(text, raws) {
  const line = raws.length === 0 ? JSON.parse(text) : parseWithRaws(text, raws);
  if (line.initial?.request > Number.MAX_SAFE_INTEGER) {
    // A number does not keep all digits.
    line.initial.request = BigInt(/** @type {string[]} */ (/"request":"?(\d+)/.exec(text))[1]);
  }
  line.length = text.length + lengthOf(raws);
  line.text = text;
  return line;
}

/** @param {string} text @param {Uint8Array[]} raws */
const parseWithRaws = (text, raws) =>
  JSON.parse(text, (_, part) => (typeof part === 'string' && part.startsWith(RAW_MARK) ? raws[Number(part.slice(RAW_MARK.length))] : part));

export class LineReader {
  /** The start of a line that the next message continues, and its raw values. */
  #text = '';
  /** @type {Uint8Array[]} */
  #raws = [];
  /** The bytes after that text, which may end within a character. @type {Uint8Array[]} */
  #undecoded = [];
  /** How many bytes of a raw value's length are still to come, and then of its content. */
  #lengthMissing = 0;
  #contentMissing = 0;
  #lines;

  /** @param {Wire.Line[]} lines receives each complete line */
  constructor(lines) {
    this.#lines = lines;
  }

  get isWithinLine() {
    return this.#text !== '' || this.#undecoded.length > 0;
  }

  /** @param {string} data */
  readText(data) {
    let start = 0;
    for (let end; (end = data.indexOf('\n', start)) >= 0; start = end + 1) {
      const text = this.#text + data.slice(start, end);
      if (text) this.#lines.push(parse(text, this.#raws));
      this.#text = '';
      if (this.#raws.length > 0) this.#raws = [];
    }
    this.#text += data.slice(start);
  }

  /** @param {Uint8Array} data */
  readBytes(data) {
    for (let at = 0; at < data.length; ) {
      if (this.#lengthMissing > 0) {
        this.#readLength(data[at]);
        at += 1;
      } else if (this.#contentMissing > 0) {
        const [raw, part] = [this.#raws[this.#raws.length - 1], data.subarray(at, at + this.#contentMissing)];
        raw.set(part, raw.length - this.#contentMissing);
        this.#contentMissing -= part.length;
        at += part.length;
      } else {
        at += this.#readUntilRaw(at === 0 ? data : data.subarray(at));
      }
    }
  }

  /** @param {number} byte */
  #readLength(byte) {
    this.#contentMissing = this.#contentMissing * 256 + byte;
    this.#lengthMissing -= 1;
    if (this.#contentMissing > MESSAGE_BYTES_MAX) throw new RangeError('the node has sent a binary value that is too long');
    if (this.#lengthMissing === 0) this.#raws.push(new Uint8Array(this.#contentMissing));
  }

  /** Returns the number of bytes that it has taken. @param {Uint8Array} data */
  #readUntilRaw(data) {
    const start = data.indexOf(RAW_START);
    if (start >= 0) {
      this.#decode(data.subarray(0, start));
      this.#text += `"${RAW_MARK}${this.#raws.length}"`;
      this.#lengthMissing = LENGTH_BYTES;
      return start + 1;
    }
    if (data[data.length - 1] === LINE_FEED) {
      // Most messages are whole lines, and a view of a short one would cost more than its decoding.
      this.#decode(data);
      return data.length;
    }
    const end = data.lastIndexOf(LINE_FEED) + 1;
    if (end > 0) this.#decode(data.subarray(0, end));
    this.#undecoded.push(data.subarray(end));
    return data.length;
  }

  /** @param {Uint8Array} bytes */
  #decode(bytes) {
    this.readText(utf8Decoder.decode(this.#undecoded.length === 0 ? bytes : joined([...this.#undecoded.splice(0), bytes])));
  }
}
