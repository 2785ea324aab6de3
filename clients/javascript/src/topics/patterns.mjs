// Translates the regular expressions of selectors, which have Java's notation. `src/model/selector` defines their meaning.

import { QuorateError } from '../errors.mjs';

const VERTICAL_SPACE = '\\n-\\r\\x85\\u2028\\u2029';
/** The contents of the sets that a lowercase escape names. The capital letter names the complement. @type {Record<string, string>} */
const ESCAPED_SETS = {
  d: '0-9', w: '0-9A-Z_a-z', s: ' \\t-\\r', v: VERTICAL_SPACE, h: ' \\t\\xa0\\u1680\\u180e\\u2000-\\u200a\\u202f\\u205f\\u3000',
};
const POSIX_SETS = new Map(Object.entries({
  Lower: 'a-z', Upper: 'A-Z', ASCII: '\\0-\\x7f', Alpha: 'A-Za-z', Digit: '0-9', Alnum: '0-9A-Za-z', Punct: '!-/:-@[-`{-~',
  Graph: '!-~', Print: ' -~', Blank: ' \\t', Cntrl: '\\0-\\x1f\\x7f', XDigit: '0-9A-Fa-f', Space: ESCAPED_SETS.s,
}));
/** @type {Record<string, string>} */
const CONTROL_ESCAPES = { t: '\t', n: '\n', r: '\r', f: '\f', a: '\x07', e: '\x1b' };
const WORD_LETTER = '[\\p{Alphabetic}\\p{M}\\p{Nd}\\p{Pc}\\p{Join_Control}]';
const WORD_BOUNDARY = `(?<=${WORD_LETTER})(?!${WORD_LETTER})|(?<!${WORD_LETTER})(?=${WORD_LETTER})`;
/** @type {Record<string, string>} */
const ESCAPED_GROUPS = { A: '^', z: '$', b: WORD_BOUNDARY, B: `(?!${WORD_BOUNDARY})`, R: `\\r\\n|[${VERTICAL_SPACE}]` };
/** No later plane of Unicode has letters with a case. */
const CASED_END = 0x20000;

/** @type {string[] | undefined} */
let casedLetters;

/** @param {string} letter */
const hexOf = (letter) => (letter.codePointAt(0) ?? 0).toString(16);
/** @param {string} letter */
const escapeLetter = (letter) => `\\u{${hexOf(letter)}}`;

/** The other cases of a set's letters. Node.js 20 cannot ignore the case in only a part of an expression. @param {string} content */
function otherCasesOf(content) {
  casedLetters ??= Array.from({ length: CASED_END }, (_, code) => String.fromCodePoint(code)).filter((letter) => /\p{CWCM}/u.test(letter));
  const [exact, folded] = ['u', 'iu'].map((flags) => new RegExp(`[${content}]`, flags));
  return casedLetters.filter((letter) => folded.test(letter) && !exact.test(letter)).join('');
}

/** JavaScript needs the exact spelling of a Unicode property, whereas nodes ignore case and underscores. @param {string} name */
function unicodeSetOf(name) {
  const [value, key = ''] = name.replace(/^Is/, '').split('=').reverse();
  const words = value.replace(/([a-z])([A-Z])/g, '$1_$2').toLowerCase().replace(/(^|_)./g, (start) => start.toUpperCase());
  const keys = /^(scx|script_?ext)/i.test(key) ? ['scx='] : /^sc/i.test(key) ? ['sc='] : ['', 'sc='];
  const candidates = keys.flatMap((start) => [value, words, value.toUpperCase()].map((spelling) => `\\p{${start}${spelling}}`));
  return candidates.find((candidate) => {
    try {
      return new RegExp(candidate, 'u');
    } catch {
      return false;
    }
  });
}

class Translation {
  #text;
  #rest;
  /** The flags that are in force. A dot matches line breaks unless `s` is switched off. */
  #flags = 's';
  /** The flags outside each open group. @type {string[]} */
  #outerFlags = [];

  /** @param {string} text */
  constructor(text) {
    this.#text = text;
    this.#rest = text.replace(/\\Q(.*?)(?:\\E|$)|\\c?./gsu, (escape, /** @type {string | undefined} */ quoted) =>
      quoted === undefined ? escape : [...quoted].map((letter) => `\\x{${hexOf(letter)}}`).join(''));
  }

  run() {
    let source = '';
    try {
      while (this.#rest) source += this.#token();
      // The source is compiled alone first, because stray parentheses could pair with the enclosing ones.
      return new RegExp(`^(?:${new RegExp(source, 'su').source})$`, 'su');
    } catch (error) {
      throw error instanceof SyntaxError ? this.#invalid('check its parentheses, quantifiers and ranges') : error;
    }
  }

  /** @param {string} reason */
  #invalid(reason) {
    return new QuorateError(309, `the expression ${this.#text} of a selector is invalid: ${reason} (309)`);
  }

  /** @param {RegExp} start */
  #take(start) {
    const found = start.exec(this.#rest);
    this.#rest = this.#rest.slice(found?.[0].length);
    return found;
  }

  #token() {
    const opening = this.#take(/^\((?:\?([ims]*)-?([ims]*)([:)])|\?<(?![=!])[^>]+>|(?!\?))/);
    if (opening) {
      const [, added = '', removed = '', end] = opening;
      if (end !== ')') this.#outerFlags.push(this.#flags);
      this.#flags = [...this.#flags, ...added].filter((flag) => !removed.includes(flag)).join('');
      return end === ')' ? '' : '(?:';
    }
    if (this.#take(/^\(/)) throw this.#invalid('look-around, atomic groups and flags other than i, m and s are not supported');
    const [operator, escape] = this.#take(/^(?:[|*+?).^$]|\{[^}]*\}?|\\([AzbBR]))/) ?? [];
    if (!operator) return this.#member(false);
    if (escape) return `(?:${ESCAPED_GROUPS[escape]})`;
    if (operator === ')') this.#flags = this.#outerFlags.pop() ?? '';
    if (operator === '.' && !this.#flags.includes('s')) return '[^\\n]';
    if (operator === '^') return this.#flags.includes('m') ? '(?:(?<![^\\n]))' : '(?:^)';
    if (operator === '$') return this.#flags.includes('m') ? '(?:(?![^\\n]))' : '(?:$)';
    return operator;
  }

  /** An expression for one character: a literal, a named set, a set in brackets, or a range inside one. @param {boolean} isInSet */
  #member(isInSet) {
    if (this.#take(/^\[/)) return this.#bracketed();
    const [, kind] = this.#take(/^\\([dwshvp])/i) ?? [];
    if (!kind) {
      const first = escapeLetter(this.#letter());
      return this.#set(isInSet && this.#take(/^-(?!\])/) ? `${first}-${escapeLetter(this.#letter())}` : first);
    }
    const lowercase = kind.toLowerCase();
    return this.#set(ESCAPED_SETS[lowercase] ?? this.#namedSet(), kind !== lowercase);
  }

  #namedSet() {
    const [, long, name = long ?? ''] = this.#take(/^(?:\{([\w=]+)\}|(\w))/) ?? [];
    const content = POSIX_SETS.get(name) ?? unicodeSetOf(name);
    if (!content) throw this.#invalid(`no set is named "${name}"; spell the name as Unicode does, such as Lu or White_Space`);
    return content;
  }

  /** @param {string} content */
  #set(content, isNegated = false) {
    return `[${isNegated ? '^' : ''}${content}${this.#flags.includes('i') ? otherCasesOf(content) : ''}]`;
  }

  /** Look-aheads stand in for the nested sets and intersections that older browsers lack. @returns {string} */
  #bracketed() {
    const sign = this.#take(/^\^/) ? '!' : '=';
    let tests = '(?=[]';
    do tests += this.#take(/^&&/) ? ')(?=[]' : `|${this.#member(true)}`;
    while (!this.#take(/^\]/));
    return `(?:(?${sign}${tests})).)`;
  }

  #letter() {
    const [, high, low] = this.#take(/^\\u([dD][89abAB][\da-fA-F]{2})\\u([\da-fA-F]{4})/) ?? [];
    if (high) return String.fromCharCode(parseInt(high, 16), parseInt(low, 16));
    const numbered = this.#take(/^\\(?:0[0-3][0-7]{2}|0[0-7]{1,2}|x\{0*(?:10|[\da-fA-F])?[\da-fA-F]{1,4}\}|x[\da-fA-F]{1,2}|u[\da-fA-F]{4})/);
    if (numbered) return String.fromCodePoint(parseInt(numbered[0].replace(/^\\.\{?/, ''), numbered[0][1] === '0' ? 8 : 16));
    const [, control, named, plain] = this.#take(/^(?:\\c(.)|\\([tnrfae])|(?:\\(?![a-zA-Z\d])|(?!\\))(.))/su) ?? [];
    if (control) return String.fromCharCode(control.charCodeAt(0) ^ 64);
    if (named || plain) return CONTROL_ESCAPES[named] ?? plain;
    throw this.#invalid(this.#rest ? `the escape ${this.#rest.slice(0, 2)} is not supported` : 'a set has no closing bracket');
  }
}

/** A regular expression that matches the whole texts that a node matches with this one. @param {string} text */
export const patternOf = (text) => new Translation(text).run();
