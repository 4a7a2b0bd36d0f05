"""The argument `tokens` of `Ring`."""

import pytest

from dkv import InvalidArgumentError, Member, Ring


def test_a_node_gets_the_first_of_its_usual_tokens_for_each_unit_of_weight():
    nodes = {"a": {}, "b": {"weight": 3}}
    few, usual = Ring(nodes, 1, tokens=8), Ring(nodes, 1)
    assert [len(few.tokens(node)) for node in few.nodes] == [8, 24]
    assert all(set(few.tokens(node)) < set(usual.tokens(node)) for node in few.nodes)
    assert Ring(nodes, 1, tokens=256) == usual


def test_more_tokens_spread_keys_more_evenly():
    one, some, many = (Ring(10, tokens=tokens).balance for tokens in (1, 32, 4096))
    assert one > some > many


def test_a_further_node_gets_as_many_tokens():
    assert Ring(3, tokens=8).with_node("n4") == Ring(4, tokens=8)


def test_impossible_numbers_and_contradictions_are_refused():
    for tokens in (0, -1, 4097):
        with pytest.raises(InvalidArgumentError, match="tokens must be 1 to 4,096"):
            Ring(3, tokens=tokens)
    with pytest.raises(InvalidArgumentError, match="1 to 2,048 for node a with the weight 2"):
        Ring({"a": {"weight": 2}}, 1, tokens=4096)
    for tokens in (1.5, "8", True):
        with pytest.raises(TypeError, match="tokens must be an integer"):
            Ring(3, tokens=tokens)
    with pytest.raises(InvalidArgumentError, match="pass teams or tokens"):
        Ring(3, teams=True, tokens=8)
    with pytest.raises(InvalidArgumentError, match="contradicts the token_indices of node a"):
        Ring([Member("a", token_indices=[5])], 1, tokens=8)
